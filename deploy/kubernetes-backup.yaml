# Backs up the cluster of kubernetes.yaml every hour, and copies the file to object storage with rclone. See docs/backup.md.
# The secret skiff-backup-tls has a certificate as skiff-tls has, whose role may administer the cluster. The secret rclone has rclone.conf,
# with a remote named "backups".
apiVersion: batch/v1
kind: CronJob
metadata:
  name: skiff-backup
spec:
  schedule: "@hourly"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        spec:
          restartPolicy: Never
          initContainers:
            - name: backup
              image: registry.example/skiff:0.9.0 # as in kubernetes.yaml
              command: [skiff]
              args:
                - backup
                - /backup/cluster.skiff
                - --node=dns:skiff:9490
                - --tls-ca=/tls/ca.crt
                - --tls-cert=/tls/tls.crt
                - --tls-key=/tls/tls.key
                - --tls-member-name=skiff
              volumeMounts:
                - name: backup
                  mountPath: /backup
                - name: tls
                  mountPath: /tls
          containers:
            - name: upload
              image: rclone/rclone:1.68.2
              command: [sh, -c]
              args: ['rclone copyto /backup/cluster.skiff "backups:skiff/$(date -u +%Y-%m-%dT%H%M).skiff"']
              volumeMounts:
                - name: backup
                  mountPath: /backup
                - name: rclone
                  mountPath: /config/rclone
          volumes:
            - name: backup
              emptyDir: {}
            - name: tls
              secret:
                secretName: skiff-backup-tls
            - name: rclone
              secret:
                secretName: rclone
