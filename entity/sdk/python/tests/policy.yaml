rules:
  - role: user
    methods: [room.Say, room.WatchEvents, cart.Add]
    keys: ["{sub}"]
