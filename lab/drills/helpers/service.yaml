# A Service whose pods follow Kubernetes' advice for an end without failed requests: a disruption
# budget, a readiness probe, a pause before SIGTERM, and a server that finishes its requests.
# The pods have no label `app`, so that the findings about the drills' workload leave them out.
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: default}
spec:
  replicas: 4
  selector: {matchLabels: {service: shop}}
  template:
    metadata: {labels: {service: shop}}
    spec:
      automountServiceAccountToken: false
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor, labelSelector: {matchLabels: {service: shop}}}
      containers:
        - name: shop
          image: localhost/regrow/web:drill
          imagePullPolicy: Never
          args: [serve]
          env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
          # Each kube-proxy needs a moment to learn that the pod ends.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shop, namespace: default}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {service: shop}}
---
apiVersion: v1
kind: Service
metadata: {name: shop, namespace: default}
spec:
  type: NodePort
  selector: {service: shop}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
