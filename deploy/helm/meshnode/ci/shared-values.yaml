image: localhost/meshnode:local
secret: mesh
tls:
  secret: shared
  adminSecret: operator
  trustBundle: trust
  identities: [shop.shared.svc=node, "cn:operator=admin"]
