# Once /begin exists, this pod takes memory without end. It takes the last part slowly, because
# the kubelet measures only every ten seconds. The kernel would kill a faster pod before its eviction.
apiVersion: v1
kind: Pod
metadata: {name: greedy, namespace: default}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes: [{name: busybox, hostPath: {path: /usr/bin/busybox}}]
  containers:
    - name: greedy
      image: localhost/regrow/web:drill
      imagePullPolicy: Never
      volumeMounts: [{name: busybox, mountPath: /busybox, readOnly: true}]
      command: [/busybox, sh, -c]
      args:
        - |
          until [ -e /begin ]; do sleep 1; done
          take() { dd if=/dev/zero bs=1M count=$1 status=none; }
          { take 1200; while take 3; do sleep 1; done; } | dd of=/dev/null bs=2000M iflag=fullblock
