apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers: [{name: web, image: nginx, volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}, {name: c, mountPath: /c}]}]
  volumes:
  - {name: a, persistentVolumeClaim: {claimName: a}}
  - {name: b, persistentVolumeClaim: {claimName: b}}
  - {name: c, persistentVolumeClaim: {claimName: c}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: local}
spec:
  storageClassName: local
  local: {path: /srv}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [ssd]}]}]}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: unused}
spec: {storageClassName: shared, hostPath: {path: /unused}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: share, labels: {tier: fast}}
spec: {storageClassName: shared, nfs: {server: 192.0.2.1, path: /export}, mountOptions: [hard]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: reserved}
spec: {storageClassName: other, claimRef: {name: c}, hostPath: {path: /reserved}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: a}
spec: {volumeName: local}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: b}
spec: {storageClassName: shared, selector: {matchLabels: {tier: fast}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: c}
spec: {}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: d}
spec: {accessModes: [ReadWriteMany]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: e}
spec: {storageClassName: fast, accessModes: [ReadWriteOncePod], resources: {requests: {storage: 1Gi}, limits: {storage: 2Gi}}}
