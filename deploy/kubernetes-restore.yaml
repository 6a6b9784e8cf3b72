# Downloads a backup made by kubernetes-backup.yaml, and restores it into a new directory on the
# volume of skiff-0. Scale the StatefulSet to zero first, and replace BACKUP by the name of the
# backup without ".skiff". "Restore a backup" in docs/kubernetes.md has all commands.
apiVersion: batch/v1
kind: Job
metadata:
  name: skiff-restore
spec:
  backoffLimit: 0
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
        - name: download
          image: rclone/rclone:1.68.2
          command: [rclone, copyto, "backups:skiff/BACKUP.skiff", /backup/cluster.skiff]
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
      containers:
        - name: restore
          image: registry.example/skiff:0.21.0 # as in kubernetes.yaml
          command: [skiff, restore, /backup/cluster.skiff, "skiff-0.skiff:9490", --dir=/data/restored-BACKUP]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: backup
              mountPath: /backup
            - name: data
              mountPath: /data
      volumes:
        - name: backup
          emptyDir: {}
        - name: rclone
          secret:
            secretName: rclone
        - name: data
          persistentVolumeClaim:
            claimName: data-skiff-0
