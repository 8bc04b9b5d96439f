# A StatefulSet that does not ask for quick marks, with a pod on each of two workers.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database, namespace: default}
spec:
  replicas: 2
  selector: {matchLabels: {app: database}}
  template:
    metadata: {labels: {app: database}}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: database}}}
      containers:
        - {name: database, image: "registry.k8s.io/pause:3.10.2", imagePullPolicy: Never, command: [/usr/local/bin/pause]}
