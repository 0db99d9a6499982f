package entity_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// post is also the state of a team and of an attachment.
type post struct {
	Title string
	Open  bool
}

type otherPost struct{ Key string }

// blog serves posts that users may read if they are open. A post whose key starts with "team" asks its team instead.
// Teams and attachments have their post's key, and no Authorize.
type blog struct {
	*harness
	delay func() time.Duration // before and after Authorize reads, and before a handler's nested read

	posts, teams, attachments       entity.Kind[post]
	setPost, setTeam, setAttachment entity.Method[post, post, none]
	getTeam, getAttachment          entity.Query[post, none, post]
	authorize                       entity.Query[post, entity.Access, bool]
	queries                         map[string]entity.Query[post, none, string]
	readInTurn                      entity.Method[post, none, string]
	pair, attached                  entity.Query[post, otherPost, string] // only if durable
	byTitle                         entity.Index[string]                  // only if durable
	comments                        entity.Map[string]
	news                            entity.Events[string]

	mu     sync.Mutex
	random *rand.Rand
	ctx    context.Context // done when the loops must end
	stop   func()          // ends the loops, and waits for them
	loops  sync.WaitGroup
}

func runBlog(t *testing.T, seed uint64, test func(*testing.T, *blog)) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		b := &blog{harness: h, random: rand.New(rand.NewPCG(seed, 0))}
		b.delay = func() time.Duration { return b.upTo(20 * time.Millisecond) }
		b.declare()
		h.extra = b.servePosts
		rule := node.Rule{Users: true, Methods: []string{"post.ListStates", "post.FindStates", "post.WatchEvents", "post.Pair", "post.Attached", "post.ReadInTurn"}, Keys: []string{"*"}}
		for _, q := range b.queries {
			rule.Methods = append(rule.Methods, q.Name())
		}
		for _, name := range []string{"a", "b"} {
			b.must(h.start(name).SetPolicy(rule))
		}
		testcluster.Agree(t, h.nodes...)
		if b.durable() {
			h.faults.Set(faultstore.Faults{Latency: time.Millisecond / 2, Jitter: time.Millisecond})
		}
		var cancel func()
		b.ctx, cancel = context.WithCancel(t.Context())
		b.stop = func() {
			cancel()
			b.loops.Wait()
		}
		defer b.stop()
		test(t, b)
	})
}

func (b *blog) durable() bool    { return b.store != nil }
func (b *blog) user() rpc.Caller { return endUser{b.nodes[0], "mallory"} }

func (b *blog) upTo(limit time.Duration) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Duration(b.random.Int64N(int64(limit)))
}

func (b *blog) must(err error) {
	if err != nil {
		b.t.Error(err)
	}
}

// repeat calls f in the background until stop, with random pauses.
func (b *blog) repeat(maxPause time.Duration, f func()) {
	b.loops.Go(func() {
		for pause.Sleep(b.ctx, 1+b.upTo(maxPause)) {
			f()
		}
	})
}

func (b *blog) set(m entity.Method[post, post, none], key string, p post) {
	b.must(errOf(m.Call(b.t.Context(), b.nodes[1], key, &p)))
}

func (b *blog) declare() {
	var opts []entity.Option
	if !b.durable() {
		opts = append(opts, entity.InMemory())
	}
	b.posts = entity.New[post]("post", opts...)
	b.teams = entity.New[post]("team", opts...)
	b.attachments = entity.New[post]("attachment", opts...)
	b.setPost = entity.NewMethod[post, none](b.posts, "Set")
	b.setTeam = entity.NewMethod[post, none](b.teams, "Set")
	b.setAttachment = entity.NewMethod[post, none](b.attachments, "Set")
	b.getTeam = entity.NewQuery[none, post](b.teams, "Get")
	b.getAttachment = entity.NewQuery[none, post](b.attachments, "Get")
	b.authorize = entity.NewQuery[entity.Access, bool](b.posts, "Authorize")
	b.readInTurn = entity.NewMethod[none, string](b.posts, "ReadInTurn")
	b.comments = entity.NewMap[string](b.posts, "comments")
	b.news = entity.NewEvents[string](b.posts)
	b.queries = map[string]entity.Query[post, none, string]{}
	for _, name := range []string{"Title", "Comment", "Error", "Nested", "Independent", "AsCaller", "Attachment", "Slow"} {
		b.queries[name] = entity.NewQuery[none, string](b.posts, name)
	}
	if b.durable() {
		b.queries["Cached"] = entity.NewQuery[none, string](b.posts, "Cached", entity.CachedRead())
		b.pair = entity.NewQuery[otherPost, string](b.posts, "Pair", entity.Participants(b.posts, "Key"))
		b.attached = entity.NewQuery[otherPost, string](b.posts, "Attached", entity.Participants(b.attachments, "Key"))
		b.byTitle = entity.NewIndex(b.posts, "title", 1, func(p *post) (string, bool) { return p.Title, true })
	}
}

func (b *blog) servePosts(n *node.Node) {
	get := func(_ *entity.Context, p *post, _ *none) (*post, error) { return p, nil }
	set := func(_ *entity.Context, p, next *post) (*none, error) {
		*p = *next
		return nil, nil
	}
	b.getTeam.Handle(b.host, get)
	b.setTeam.Handle(b.host, set)
	b.getAttachment.Handle(b.host, get)
	b.setAttachment.Handle(b.host, set)
	b.setPost.Handle(b.host, func(ctx *entity.Context, p, next *post) (*none, error) {
		*p = *next
		return nil, errors.Join(b.comments.Set(ctx, "first", p.Title), b.news.Publish(ctx, &p.Title))
	})
	b.authorize.Handle(b.host, func(ctx *entity.Context, p *post, a *entity.Access) (*bool, error) {
		pause.Sleep(ctx, b.delay())
		defer pause.Sleep(ctx, b.delay())
		if !strings.HasPrefix(ctx.Key(), "team") {
			return new(p.Open || !a.Exists), nil
		}
		team, err := b.getTeam.Call(ctx, n, ctx.Key(), nil)
		return new(err == nil && team.Open), err
	})
	b.readInTurn.Handle(b.host, func(_ *entity.Context, p *post, _ *none) (*string, error) { return &p.Title, nil })
	for name, q := range b.queries {
		q.Handle(b.host, func(ctx *entity.Context, p *post, _ *none) (*string, error) { return b.query(ctx, n, name, p) })
	}
	if b.durable() {
		b.attached.Handle(b.host, func(ctx *entity.Context, p *post, _ *otherPost) (*string, error) {
			return b.query(ctx, n, "Attachment", p)
		})
		b.pair.Handle(b.host, func(ctx *entity.Context, p *post, other *otherPost) (*string, error) {
			title, err := b.queries["Title"].Call(ctx, nil, other.Key, nil)
			if err != nil {
				return nil, err
			}
			return new(p.Title + *title), nil
		})
	}
}

func (b *blog) query(ctx *entity.Context, n *node.Node, name string, p *post) (*string, error) {
	title := b.queries["Title"]
	switch name {
	case "Comment":
		comment, _, err := b.comments.Get(ctx, "first")
		return &comment, err
	case "Error":
		return nil, rpc.Errorf(rpc.FailedPrecondition, "the title is %s", p.Title)
	case "Nested":
		pause.Sleep(ctx, b.delay())
		return title.Call(ctx, n, ctx.Key(), nil)
	case "Independent":
		return title.Call(ctx, n, ctx.Key(), nil, rpc.Independent())
	case "AsCaller":
		return title.Call(ctx, n, ctx.Key(), nil, ctx.AsCaller())
	case "Attachment":
		pause.Sleep(ctx, b.delay())
		attachment, err := b.getAttachment.Call(ctx, n, ctx.Key(), nil)
		if err != nil {
			return nil, err
		}
		return &attachment.Title, nil
	case "Slow": // It takes longer than a hold, but its only late read has a check of its own.
		if _, err := b.getAttachment.Call(ctx, n, ctx.Key(), nil); err != nil {
			return nil, err
		}
		pause.Sleep(ctx, 400*time.Millisecond)
		return title.Call(ctx, n, ctx.Key(), nil, ctx.AsCaller())
	}
	return &p.Title, nil
}
