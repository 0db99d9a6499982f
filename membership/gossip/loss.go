package gossip

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/loss"
	"github.com/meshnode/meshnode/membership/member"
)

// lossCooldown follows a measurement that has found nothing. A cut link would otherwise keep its members measuring.
const lossCooldown = 12 * time.Second

// lossMonitor drives a loss.Detector, and publishes its verdict as member.Meta.LossPercent.
type lossMonitor struct {
	missed chan struct{} // one of gossip's probes has had no direct answer
	asked  chan struct{} // a peer wants a report

	mu       sync.Mutex
	detector loss.Detector
	lastAck  time.Time
}

// LossyLinks returns the peers whose links have lost packets in the latest measurement, sorted. It is current only while this
// member's LossPercent is above 0.
func (c *Cluster) LossyLinks() []string {
	c.loss.mu.Lock()
	defer c.loss.mu.Unlock()
	return c.loss.detector.LossyPeers()
}

// noteAck wakes lossLoop if two direct acks are too far apart. memberlist does not report a probe that has succeeded only
// through another member, so that gap is the only sign of the lost packet.
func (c *Cluster) noteAck() {
	m := &c.loss
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.lastAck.IsZero() && time.Since(m.lastAck) > c.tune.ProbeInterval+c.tune.ProbeTimeout {
		pause.Wake(m.missed)
	}
	m.lastAck = time.Now()
}

func (c *Cluster) lossLoop() {
	rnd := rand.New(rand.NewPCG(c.cfg.RandSeed, c.cfg.Meta.Boot))
	var cooldownEnd time.Time
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.loss.asked:
		case <-c.loss.missed:
			if time.Now().Before(cooldownEnd) || c.roster.Others(c.cfg.Name) < loss.MinPeers {
				continue
			}
		}
		for c.measureLoss(rnd) {
		}
		cooldownEnd = time.Now().Add(lossCooldown)
	}
}

// measureLoss runs one period, and reports whether another one must follow.
func (c *Cluster) measureLoss(rnd *rand.Rand) (goesOn bool) {
	m := &c.loss
	var candidates []string
	for _, candidate := range c.roster.Sample(rnd, loss.MaxPeers, c.cfg.Name) {
		candidates = append(candidates, candidate.Name)
	}
	m.mu.Lock()
	peers := m.detector.Begin(candidates)
	m.mu.Unlock()

	var elapsed time.Duration
	for range loss.TicksPerPeriod {
		began := time.Now()
		m.mu.Lock()
		probe, isDue := m.detector.Tick(elapsed)
		m.mu.Unlock()
		if isDue {
			c.sendLossMessage(probe, peers...)
		}
		if !pause.Sleep(c.ctx, loss.TickInterval) || c.hasLeft() {
			return false
		}
		elapsed = time.Since(began)
	}

	m.mu.Lock()
	goesOn = m.detector.End()
	percent := m.detector.Percent()
	m.mu.Unlock()
	c.publishLoss(percent)
	return goesOn
}

func (c *Cluster) publishLoss(percent int) {
	switch was := c.own.get().LossPercent; {
	case was == percent:
		return
	case was == 0:
		c.log.Warn().Int("loss_percent", percent).Strs("peers", c.LossyLinks()).
			Msg("most links of this node lose packets, and those among its peers do not; the fault is on this side, or on a path that those peers share")
	case percent == 0:
		c.log.Info().Msg("this node no longer loses more packets than its peers")
	}
	_ = c.UpdateMeta(func(m *member.Meta) { m.LossPercent = percent }) // fails only after the node has left
	if c.cfg.Events.OnLoss != nil {
		c.cfg.Events.OnLoss(percent > 0)
	}
}

// sendLossMessage sends only to the addresses of live members, so a forged probe cannot direct an answer elsewhere.
func (c *Cluster) sendLossMessage(msg loss.Message, to ...string) {
	msg.From = c.cfg.Name
	for _, name := range to {
		if peer, isLive := c.roster.Get(name); isLive {
			c.list.SendMessage(msg.Encode(), peer.Addr)
		}
	}
}

func (d delegate) OnMessage(b []byte) {
	if len(b) > 0 && b[0] == askAlive {
		d.c.answerAskAlive(string(b[1:]))
		return
	}
	if len(b) > 0 && b[0] == askToPassOn {
		d.c.passOnSuspicion(b[1:])
		return
	}
	if len(b) > 0 && b[0] == datagram && d.c.cfg.Events.OnDatagram != nil {
		d.c.cfg.Events.OnDatagram(b[1:])
		return
	}
	msg, ok := loss.Decode(b)
	if _, isLive := d.c.roster.Get(msg.From); !ok || !isLive { // such as a beacon, or a message of a later release
		return
	}
	if answer, isDue := d.c.loss.receive(msg); isDue {
		answer.Members = uint32(d.c.roster.Others(d.c.cfg.Name) + 1)
		d.c.sendLossMessage(answer, msg.From)
	}
}

func (m *lossMonitor) receive(msg loss.Message) (answer loss.Message, isDue bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if msg.Type == loss.Answer {
		m.detector.Record(msg)
		return loss.Message{}, false
	}
	if msg.Type == loss.ProbeForReport {
		pause.Wake(m.asked)
	}
	return m.detector.Answer(msg), true
}
