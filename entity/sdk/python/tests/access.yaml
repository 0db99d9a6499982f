# region recipe
rules:
  - role: user
    methods: [wallet.Open, wallet.Invite, wallet.Join, wallet.Remove, wallet.Pay, wallet.Balance,
              wallet.WatchEvents, wallet.FindStates]
# endregion recipe
  - role: user
    methods: [wallet.Deposit, wallet.Remove, agent.Read, agent.Find, agent.Evict, odd.Set, odd.WatchEvents, note.Bill]
    send: true
  - role: user
    methods: [expense.Start, expense.Signal]
    signals: [approved]
  - role: user
    methods: [file.Edit, file.Read, file.Copy, file.FindStates, file.WatchEvents]
    send: true
  - role: anonymous
    methods: [agent.Read]
