# One pod that its disruption budget protects from eviction. It prefers one machine.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: one-stays, namespace: default}
spec:
  maxUnavailable: 0
  selector: {matchLabels: {app: held}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: held, namespace: default}
spec:
  replicas: 1
  selector: {matchLabels: {app: held}}
  template:
    metadata: {labels: {app: held}}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference: {matchFields: [{key: metadata.name, operator: In, values: ["MACHINE"]}]}
      containers:
        - {name: held, image: "registry.k8s.io/pause:3.10.2", imagePullPolicy: Never, command: [/usr/local/bin/pause]}
