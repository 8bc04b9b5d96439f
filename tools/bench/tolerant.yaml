# A pod that tolerates a Node that is not Ready for 30 s, and not for the default 300 s.
apiVersion: apps/v1
kind: Deployment
metadata: {name: tolerant, namespace: default}
spec:
  selector: {matchLabels: {app: tolerant}}
  template:
    metadata: {labels: {app: tolerant}}
    spec:
      nodeSelector: {}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      containers:
        - {name: pause, image: "registry.k8s.io/pause:3.10.2", imagePullPolicy: Never, command: [/usr/local/bin/pause]}
