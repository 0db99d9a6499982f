rules:
  - role: user
    methods: [profile.Who]
    keys: [k]
