rules:
  - role: user
    methods: [list.Count, list.Mine]
  - callers: ["app@*"]
    methods: ["list.*"]
