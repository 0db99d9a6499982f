rules:
  - role: user
    methods: [list.Count, list.Mine]
    keys: ["*"]
  - callers: ["app@*"]
    methods: ["list.*"]
