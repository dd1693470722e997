        - name: mirror
          image: @image
          # A container that exits would make the pod unready, and take the replica out of service.
          command:
            - sh
            - -c
            - |
              trap 'exit 0' TERM
              while true; do leftfold mirror & wait $!; sleep 10; done
          env:
            - {name: LEFTFOLD_CONFIG, value: /etc/leftfold/leftfold.toml}
            - {name: TMPDIR, value: /data}
          # For PGPASSWORD, or the variables in the URL.
          envFrom:
            - secretRef: {name: @name-environment, optional: true}
          # It holds a copy of the state, and a second one during a release.
          resources:
            requests: {cpu: 100m, memory: @memory}
            limits: {memory: @memory}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: settings, mountPath: /etc/leftfold, readOnly: true}
