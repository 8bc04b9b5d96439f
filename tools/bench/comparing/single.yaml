# A Deployment with one replica and the default grace period, which fits only on one pool's Nodes.
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, namespace: default}
spec:
  replicas: 1
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      nodeSelector: {pool: NAME}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      containers:
        - {name: web, image: "registry.k8s.io/pause:3.10.2", imagePullPolicy: Never, command: [/usr/local/bin/pause]}
