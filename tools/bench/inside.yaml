# A StatefulSet that asks for quick marks, with a pod on each of two workers.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store, namespace: default}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {service: store}}
  template:
    metadata:
      labels: {service: store}
      annotations: {regrow.dev/mark-quickly: "true"}
    spec:
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {service: store}}}
      containers:
        - name: store
          image: localhost/regrow/web:drill
          imagePullPolicy: Never
          args: [serve]
          env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
---
apiVersion: v1
kind: Service
metadata: {name: store, namespace: default}
spec:
  selector: {service: store}
  ports: [{port: 80, targetPort: 8080}]
