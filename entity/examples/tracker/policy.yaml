# Each kind's Authorize checks the membership. Users reach a review only through its issue.
rules:
  - role: user
    methods: [team.Join, team.Leave, team.Members, team.WatchEvents]
    keys: [web, mobile, platform]
  - role: user
    methods: [issue.FindStates, issue.Summary, issue.Comments, issue.Review]
  - role: user
    methods: [issue.Create, issue.Edit, issue.Comment, issue.RequestReview, issue.Approve]
    keys: [web/*, mobile/*, platform/*]
