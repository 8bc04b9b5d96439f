# Before a disruption, the functions look for data that exists on only one Node, and for PDBs that
# allow no eviction. `regrow explain` shows the same.
#
# This role is optional, so that an upgrade succeeds for someone who may not grant it. Each group
# has a binding of its own, so that one can be revoked.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: regrow:read-workloads
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: regrow:read-workloads:observe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: regrow:read-workloads
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: regrow:observers
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: regrow:read-workloads:remediate
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: regrow:read-workloads
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: regrow:remediators
