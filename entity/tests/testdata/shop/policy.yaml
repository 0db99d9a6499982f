rules:
  - role: user
    methods: [cart.Add]
    keys: ["{sub}"]
