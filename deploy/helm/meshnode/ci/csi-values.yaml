image: localhost/meshnode:local
secret: mesh
replicas: 5
app: {image: localhost/web:local, port: 3000}
store:
  builtin: {replicas: 5, storageClass: ssd}
tls:
  csi: {issuer: mesh}
zoneSpread: DoNotSchedule
extraVolumes: [{name: roots, configMap: {name: roots}}]
extraVolumeMounts: [{name: roots, mountPath: /etc/ssl/certs}]
