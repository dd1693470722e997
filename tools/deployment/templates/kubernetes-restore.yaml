# A pod with the first replica's volume, in which to run `leftfold restore` while no replica runs.
# `kubectl apply -k` leaves it out.
apiVersion: v1
kind: Pod
metadata:
  name: "@name-restore"
  namespace: "@namespace"
spec:
  terminationGracePeriodSeconds: 1
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext: {runAsNonRoot: true, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: restore
      image: @image
      command: [sleep, infinity]
      env:
        - {name: TMPDIR, value: /data}
      envFrom:
        - secretRef: {name: @name-environment, optional: true}
      securityContext:
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-@name-0}
