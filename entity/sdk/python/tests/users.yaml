rules:
  - role: user
    methods: [page.Edit]
    keys: [k, other]
  - role: anonymous
    methods: [page.Claim]
    keys: [k]
