rules:
  - role: user
    methods: [board.Notes, board.Add, board.Edit, board.Remove, board.History, board.Say, board.WatchEvents]
    keys: [lobby, ideas, design, roadmap, retro, "private/{sub}"]
