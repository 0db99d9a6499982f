rules:
  - role: user
    methods: [wallet.Open, wallet.Invite, wallet.Join, wallet.Remove, wallet.Pay, wallet.Balance,
              wallet.WatchEvents, wallet.FindStates]
    keys: ["*"]
  - role: user
    methods: [wallet.Deposit, wallet.Remove, agent.Read, agent.Find, agent.Evict, odd.Set, note.Bill]
    keys: ["*"]
    send: true
  - role: user
    methods: [expense.Start, expense.Signal]
    keys: ["*"]
    signals: [approved]
  - role: user
    methods: [file.Edit, file.Read, file.Copy, file.FindStates, file.WatchEvents]
    keys: ["*"]
    send: true
  - role: anonymous
    methods: [agent.Read]
    keys: ["*"]
