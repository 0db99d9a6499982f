rules:
  - role: user
    methods: [list.Owner, list.Greet]
  - callers: ["app@*"]
    methods: ["list.*"]
