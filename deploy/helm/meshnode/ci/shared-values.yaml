image: localhost/meshnode:local
secret: mesh
tls:
  secret: shared
  adminSecret: operator
  identities: [shop.shared.svc=node, "cn:operator=admin"]
