apiVersion: v1
kind: Service
metadata:
  name: "@name"
spec:
  clusterIP: None
  # Replicas must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "@name"
  ports:
    - {name: clients, port: 7700}
    - {name: replicas, port: 7800}
    - {name: metrics, port: 9464}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "@name"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "@name"
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "@name"
spec:
  serviceName: "@name"
  replicas: 3
  # The cluster forms once all three are up.
  podManagementPolicy: Parallel
  # Kubernetes replaces no pod by itself: ./release.sh does. From 1.37 on, a rolling update would
  # give an untried image to all pods that are not ready, such as healthy ones without a leader.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: @partition}
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: "@name"
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: replica
      labels:
        app.kubernetes.io/name: "@name"
    spec:
      # 5 s for preStop, 10 s for the web server, 10 s for the commands that were accepted, and
      # 600 s for a snapshot.
      terminationGracePeriodSeconds: 630
      # The metrics container looks at the replica's processes to see whether they run.
      shareProcessNamespace: true
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
@{anti_affinity}      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          @zone_rule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "@name"
      containers:
        - name: replica
          image: @image
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: LEFTFOLD_CONFIG, value: /etc/leftfold/leftfold.toml}
            - {name: LEFTFOLD_PEER_ADDRESS, value: "$(POD).@domain:7800"}
            - {name: LEFTFOLD_TLS_CERTIFICATE, value: /etc/tls/replica.pem}
            - {name: LEFTFOLD_TLS_KEY, value: /etc/tls/replica.key}
            - {name: TMPDIR, value: /data}
          # For the S3 credentials.
          envFrom:
            - secretRef: {name: @name-environment, optional: true}
          ports:
            - {name: clients, containerPort: 7700}
            - {name: replicas, containerPort: 7800}
            - {name: health, containerPort: 8080}
          # Services and ingresses learn only after a moment that a pod is stopping.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          terminationMessagePolicy: FallbackToLogsOnError
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            failureThreshold: 90
          livenessProbe:
            httpGet: {path: /livez, port: health}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
          # If any process runs out of memory, Kubernetes kills the whole container. So this is three
          # times `memory-max-gib` in leftfold.toml, for the copies of the state in a snapshot and in
          # a backup's verification, and 512 MiB for the other processes. Several web `processes`
          # add 256 MiB each. Change this together with those settings.
          resources:
            requests: {cpu: "1", memory: @memory}
            limits: {memory: @memory}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: settings, mountPath: /etc/leftfold, readOnly: true}
            - {name: shm, mountPath: /dev/shm}
            # Only this pod's key. Kubernetes does not update such a mount while the pod runs.
            - {name: keys, mountPath: /etc/tls/replica.pem, subPathExpr: "$(POD).@domain.pem"}
            - {name: keys, mountPath: /etc/tls/replica.key, subPathExpr: "$(POD).@domain.key"}
        - name: metrics
          image: @image
          command:
            - sh
            - -c
            - |
              until [ -d /data/replica ]; do sleep 1; done
              exec leftfold metrics /data/replica --host ::
          ports:
            - {name: metrics, containerPort: 9464}
          resources:
            requests: {cpu: 10m, memory: 256Mi}
            limits: {memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data, readOnly: true}
@{mirror}      volumes:
        - name: settings
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: {name: "@name"}
              - secret: {name: "@name"}
        - name: keys
          secret: {secretName: "@name-keys", defaultMode: 288}
        - name: shm
          emptyDir: {medium: Memory, sizeLimit: 128Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        @storage_class
        resources:
          requests: {storage: @storage}
