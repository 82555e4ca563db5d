# An idle pod on the volume of a stopped node, for offline commands such as 'diarchy group recover'.
# docs/runbooks/kubernetes.md fills in the words in capitals.
apiVersion: v1
kind: Pod
metadata:
  name: recover-SURVIVOR
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: diarchy
      image: IMAGE
      args: [ready, --wait, --timeout, 24h] # the image has no 'sleep', and this pod no node to wait for
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/diarchy}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-SURVIVOR}
