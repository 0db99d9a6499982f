image: localhost/counter:local
secret: mesh
app:
  command: [python3, /app/counter.py]
  env: [{name: PYTHONUNBUFFERED, value: "1"}]
store:
  type: postgres
  postgres: {url: "postgres://meshnode@db/app", passwordSecret: mesh}
policy:
  rules: [{callers: [shop], methods: [counter.*]}, {role: user, methods: [counter.Add], keys: ["{sub}"]}]
jwt:
  issuer: https://id.example.com
  audience: shop
  origins: [https://shop.example.com]
  keys: |
    -----BEGIN PUBLIC KEY-----
    MCowBQYDK2VwAyEA2u0kDhsSDZVgqsLcj4eO20rpmM4l1ootXaJ6weIqRB0=
    -----END PUBLIC KEY-----
