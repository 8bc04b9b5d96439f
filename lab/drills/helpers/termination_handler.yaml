# The service account of aws-node-termination-handler, with the rights that its Helm chart gives it.
apiVersion: v1
kind: ServiceAccount
metadata: {name: aws-node-termination-handler, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: aws-node-termination-handler}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, patch, update]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [apps], resources: [daemonsets], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: aws-node-termination-handler}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: aws-node-termination-handler}
subjects:
  - {kind: ServiceAccount, name: aws-node-termination-handler, namespace: kube-system}
