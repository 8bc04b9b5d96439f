# An application with a volume of the default StorageClass, behind a load balancer.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: orders}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 3Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: shop, labels: {service: shop}}
spec:
  volumes: [{name: orders, persistentVolumeClaim: {claimName: orders}}]
  containers:
    - name: shop
      image: localhost/regrow/web:drill
      args: [serve]
      env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
      volumeMounts: [{name: orders, mountPath: /orders}]
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  type: LoadBalancer
  selector: {service: shop}
  ports: [{port: 8080}]
