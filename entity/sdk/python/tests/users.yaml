rules:
  - role: user
    methods: [page.Edit]
  - role: anonymous
    methods: [page.Claim]
