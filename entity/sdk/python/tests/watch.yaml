rules:
  - role: user
    methods: [list.Owner, list.Greet]
    keys: ["*"]
  - callers: ["app@*"]
    methods: ["list.*"]
