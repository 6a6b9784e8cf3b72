# Backs up the cluster of kubernetes.yaml every hour, verifies the file, and copies it to object
# storage with rclone. It uses the cluster's secret. "Back up every hour" in docs/kubernetes.md
# creates the secret rclone, whose rclone.conf has a remote named "backups".
apiVersion: batch/v1
kind: CronJob
metadata:
  name: skiff-backup
spec:
  schedule: "@hourly"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # With Forbid, one job that hangs would prevent all later backups.
      activeDeadlineSeconds: 3000
      backoffLimit: 3
      template:
        spec:
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          initContainers:
            - name: backup
              image: registry.example/skiff:0.21.0 # as in kubernetes.yaml
              command: [skiff]
              args:
                - backup
                - /backup/cluster.skiff
                - --node=dns:skiff:9490
                - --secret-file=/secret/cluster.secret
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backup
                  mountPath: /backup
                - name: secret
                  mountPath: /secret
            - name: verify
              image: registry.example/skiff:0.21.0
              command: [skiff, backup, --verify, /backup/cluster.skiff]
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backup
                  mountPath: /backup
          containers:
            - name: upload
              image: rclone/rclone:1.68.2
              command: [sh, -c]
              args: ['rclone copyto /backup/cluster.skiff "backups:skiff/$(date -u +%Y-%m-%dT%H%M).skiff"']
              env:
                - name: RCLONE_CONFIG
                  value: /config/rclone/rclone.conf
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backup
                  mountPath: /backup
                - name: rclone
                  mountPath: /config/rclone
          volumes:
            - name: backup
              emptyDir: {}
            - name: secret
              secret:
                secretName: skiff-secret
            - name: rclone
              secret:
                secretName: rclone
