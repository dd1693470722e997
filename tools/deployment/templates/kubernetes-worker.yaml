---
# Runs the application's effects. Any number of workers may run.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "@name-worker"
spec:
  replicas: 1
  # A worker that fails at its start does not replace one that runs.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: "@name-worker"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "@name-worker"
    spec:
      # Longer than --grace-s, after which it hands back the effects that are running.
      terminationGracePeriodSeconds: @stop_s
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: worker
          image: @image
          args: @arguments
          env:
            - {name: LEFTFOLD_CONFIG, value: /etc/leftfold/leftfold.toml}
            - {name: LEFTFOLD_TLS_AUTHORITY, value: /etc/leftfold/ca.pem}
            - name: LEFTFOLD_TOKEN
              valueFrom:
                secretKeyRef: {name: "@name-worker", key: worker.token}
          # For the secrets that the effects need.
          envFrom:
            - secretRef: {name: @name-worker-environment, optional: true}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: settings, mountPath: /etc/leftfold, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: settings
          projected:
            sources:
              - configMap: {name: "@name"}
              - secret: {name: "@name-worker"}
        - {name: tmp, emptyDir: {}}
