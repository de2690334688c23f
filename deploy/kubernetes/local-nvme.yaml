# A node's local NVMe disk as a volume, which ties the pod to that node. First mount the disk on the node:
#   mkfs.xfs /dev/nvme1n1 && mkdir -p /mnt/nvme1 && mount -o noatime /dev/nvme1n1 /mnt/nvme1
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local-nvme
provisioner: kubernetes.io/no-provisioner
# Schedule the pod first, then bind a disk on its node.
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: node-1-nvme1
spec:
  storageClassName: local-nvme
  capacity: {storage: 1700Gi}
  accessModes: [ReadWriteOnce]
  # Keep the data when the claim is deleted.
  persistentVolumeReclaimPolicy: Retain
  local: {path: /mnt/nvme1}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: In, values: [node-1]}
