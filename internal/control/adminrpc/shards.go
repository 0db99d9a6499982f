package adminrpc

// ShardActivity counts the keys of one shard.Group on a node, or on all. shard.Status explains the states.
type ShardActivity struct {
	Name     string `json:"name"`
	Running  int    `json:"running"`
	Waiting  int    `json:"waiting"`
	Failing  int    `json:"failing"`
	Finished int    `json:"finished"`
	Stuck    int    `json:"stuck"`
}
