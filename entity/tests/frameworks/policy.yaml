rules:
  - role: user
    methods: [profile.Who]
