image: localhost/counter:local
secret: mesh
store:
  type: mongodb
  mongodb: {url: "mongodb://meshnode@db1,db2/meshnode?tls=true", passwordSecret: mesh}
