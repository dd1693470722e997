---
# The app's own routes. Have the ingress send these paths here: @paths
apiVersion: v1
kind: Service
metadata:
  name: "@name-routes"
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: "@name-routes"
  ports:
    - {name: routes, port: @port}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "@name-routes"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "@name-routes"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "@name-routes"
spec:
  replicas: 2
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: "@name-routes"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "@name-routes"
    spec:
      # Longer than preStop and --timeout-graceful-shutdown together.
      terminationGracePeriodSeconds: @stop_s
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: routes
          image: @image
          command: [uvicorn]
          args: @arguments
          env:
            - {name: LEFTFOLD_CONFIG, value: /etc/leftfold/leftfold.toml}
            - {name: LEFTFOLD_CONNECT, value: "@connect"}
            - {name: LEFTFOLD_TLS_AUTHORITY, value: /etc/leftfold/ca.pem}
            - name: LEFTFOLD_TOKEN
              valueFrom:
                secretKeyRef: {name: "@name-routes", key: gateway.token}
            # Each pod has its own, and loses it. Mount a shared volume for files that must last.
            - {name: STATE_DIRECTORY, value: /data}
          # For the secrets that the routes need.
          envFrom:
            - secretRef: {name: @name-routes-environment, optional: true}
          ports:
            - {name: routes, containerPort: @port}
          # Services and ingresses learn only after a moment that a pod is stopping.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          readinessProbe:
            tcpSocket: {port: routes}
            periodSeconds: 2
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: settings, mountPath: /etc/leftfold, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: settings
          projected:
            sources:
              - configMap: {name: "@name"}
              - secret: {name: "@name-routes"}
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
