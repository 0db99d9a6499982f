rules:
  - role: user
    methods: [cart.Add, room.Say]
    keys: ["{sub}"]
