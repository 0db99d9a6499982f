package planner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// rolloutChange turns a request into one record for each service.
//
// Invariant: without Migrate, its records lift no schema limit that protects a running member.
type rolloutChange struct {
	admin.Rollout
	members survey
	view    *routing.View
	current map[string]placement.Rollout // by service, without the cleared ones
}

func (p *Planner) setRollout(ctx context.Context, req *admin.Rollout) (*struct{}, error) {
	if err := validateRollout(req); err != nil {
		return nil, err
	}
	if err := p.requireJoined(); err != nil {
		return nil, err
	}
	c := rolloutChange{Rollout: *req, members: p.survey(ctx), view: p.Router.View(), current: p.status().Rollouts}
	services, err := c.services()
	if err != nil {
		return nil, err
	}
	if err := c.checkMigration(services); err != nil {
		return nil, err
	}
	records := make([]placement.Record, len(services))
	for i, service := range services {
		records[i] = placement.Record{Kind: placement.KindRollout, Service: service}
		if c.Version != "" {
			records[i].Rollout = placement.Rollout{Version: c.Version, Percent: c.Percent, Schema: c.commonSchema(service), Migrate: c.Migrate}
		}
	}
	return p.publishCommand(ctx, records...)
}

func validateRollout(req *admin.Rollout) error {
	switch {
	case req.Service != "" && !routing.ValidService(req.Service), req.Service == routing.MeshName:
		return rpc.Errorf(rpc.InvalidArgument, "%.128q is not a service of an app; 'meshnode methods' lists what is served", req.Service)
	case req.Percent < 0 || req.Percent > 100:
		return rpc.Errorf(rpc.InvalidArgument, "a rollout to %d percent; want 0 to 100", req.Percent)
	case len(req.Version) > placement.MaxVersion || !utf8.ValidString(req.Version):
		return rpc.Errorf(rpc.InvalidArgument, "a version is at most %d bytes of UTF-8", placement.MaxVersion)
	case req.Version == "" && req.Percent != 0:
		return rpc.Errorf(rpc.InvalidArgument, "a rollout to %d percent needs a version", req.Percent)
	}
	return nil
}

// services returns those that the request covers, sorted.
func (c *rolloutChange) services() ([]string, error) {
	if c.Service != "" {
		return []string{c.Service}, c.checkService()
	}
	known := slices.AppendSeq(c.members.services(), maps.Keys(c.current))
	slices.Sort(known)
	known = slices.Compact(known)
	covered := slices.DeleteFunc(slices.Clone(known), func(service string) bool { return !c.covers(service) })
	if c.Version == "" || c.continues() {
		return covered, nil
	}
	running := slices.DeleteFunc(known, func(service string) bool { return !c.endsByMistake(service) })
	splitsApp := slices.ContainsFunc(c.members, func(m surveyed) bool {
		return slices.ContainsFunc(covered, m.serves) && slices.ContainsFunc(running, m.serves)
	})
	switch {
	case splitsApp, len(covered) == 0 && len(running) > 0:
		return nil, c.mistypedVersion(running...)
	case len(covered) == 0:
		return nil, rpc.Errorf(rpc.NotFound, "no member is known to serve a service for version %q; start the app first, or name one with --service", c.Version)
	}
	return covered, nil
}

// continues reports whether a service already has a rollout of the version.
func (c *rolloutChange) continues() bool {
	for _, r := range c.current {
		if r.Version == c.Version {
			return true
		}
	}
	return false
}

// covers reports whether a request without a Service applies to a service.
func (c *rolloutChange) covers(service string) bool {
	current := c.current[service].Version
	canaries := c.members.with(c.Version)
	switch {
	case c.Version == "":
		return current != ""
	case current == c.Version, len(canaries.serving(service)) > 0:
		return true
	case len(canaries.services()) > 0:
		return false
	case current != "" && c.continues(): // an abort must not replace the rollout that awaits another app's members
		return false
	}
	// The version's app has not started or does not answer, so any service may be one of its own.
	return len(c.members.serving(service)) > 0 && !c.isUnderWay(service)
}

func (c *rolloutChange) checkService() error {
	if c.endsByMistake(c.Service) {
		return c.mistypedVersion(c.Service)
	}
	if c.view.Records.Get(placement.KindRollout, wire.ServiceID(c.Service)).Counter > 0 {
		return nil
	}
	_, _, err := c.view.Named(c.Service + ".*")
	return err
}

// isUnderWay reports whether a rollout divides the members of a service, including the demoted ones.
func (c *rolloutChange) isUnderWay(service string) bool {
	id := wire.ServiceID(service)
	canaries, _ := c.view.Canaries(id)
	table := c.view.Announced(id)
	serving := slices.DeleteFunc(canaries, func(name string) bool { return !table.Has(name) })
	return len(serving) > 0 && len(serving) < table.Len()
}

// endsByMistake reports whether the request would replace a rollout under way by one that matches no member.
func (c *rolloutChange) endsByMistake(service string) bool {
	replaces := c.Version != "" && c.Version != c.current[service].Version
	return replaces && len(c.members.with(c.Version)) == 0 && c.isUnderWay(service)
}

func (c *rolloutChange) mistypedVersion(services ...string) error {
	return rpc.Errorf(rpc.FailedPrecondition, "no member has the version %q, so this would end the running rollout of %s; "+
		"correct it, start a member with that version, or clear that rollout first", c.Version, strings.Join(services, ", "))
}

// commonSchema returns the placement.Rollout.Schema of a kind. It does not rise while the older members may only be absent.
func (c *rolloutChange) commonSchema(kind string) uint32 {
	serving := c.members.serving(kind)
	lowest, _ := serving.schemas(kind)
	ofOthers, _ := serving.without(c.Version).schemas(kind)
	if ofOthers == 0 || len(serving.silent()) > 0 {
		return lower(lowest, c.current[kind].Schema)
	}
	return lowest
}

// checkMigration refuses a request that needs Migrate and lacks it.
func (c *rolloutChange) checkMigration(services []string) error {
	switch {
	case c.Migrate:
		return nil
	case c.Version == "":
		return c.checkClear(services)
	case c.Percent > 0:
		return c.checkRaise()
	}
	return nil
}

// checkRaise looks at all kinds of the version, because a transaction of one kind migrates its participants of others.
func (c *rolloutChange) checkRaise() error {
	var raised []string
	canaries := c.members.with(c.Version)
	for _, kind := range canaries.services() {
		_, newest := canaries.schemas(kind)
		common := c.commonSchema(kind)
		mayBeLower := common > 1 && c.current[kind].Schema == 0
		if newest > common {
			raised = append(raised, describeRaise(kind, common, newest))
		} else if err := c.members.requireAllVersions(kind); err != nil && mayBeLower {
			return err
		}
	}
	if len(raised) == 0 {
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "version %q raises the schema of %s. Older code cannot read a migrated entity, a migration cannot be undone, "+
		"and transactions spread it beyond the percentage; add --migrate to accept that", c.Version, strings.Join(raised, ", "))
}

func (c *rolloutChange) checkClear(services []string) error {
	var held []string
	for _, kind := range services {
		limit := c.current[kind].SchemaLimit()
		if limit == 0 {
			continue
		}
		if lowest, highest := c.members.schemas(kind); highest > max(limit, lowest) {
			held = append(held, describeRaise(kind, lowest, highest))
		} else if err := c.members.requireAllVersions(kind); err != nil {
			return err
		}
	}
	if len(held) == 0 {
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "without the rollout, the newer members would raise the schema of %s, which cannot be undone; "+
		"stop the members of the unwanted version first, once no migrated entity needs them, or add --migrate to accept that", strings.Join(held, ", "))
}

func describeRaise(kind string, from, to uint32) string {
	return fmt.Sprintf("%s from %d to %d", kind, from, to)
}
