# Each kind's Authorize checks the membership. Users reach a review only through its issue.
rules:
  - role: user
    methods: [team.Join, team.Leave, team.Members, team.WatchEvents]
    keys: [web, mobile, platform]
  - role: user
    methods: [issue.FindStates]
    keys: ["*"] # "My issues" searches all teams
  - role: user
    methods: [issue.Summary, issue.Comments, issue.Review,
              issue.Create, issue.Edit, issue.Comment, issue.RequestReview, issue.Approve]
    keys: [web/*, mobile/*, platform/*]
