package simnet

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

type DistKind uint8

const (
	KindConstant DistKind = iota
	KindUniform
	KindNormal
	KindPareto
)

// maxDelay caps every sample of a Dist, and the retransmission interval of a stream behind a cut.
const maxDelay = time.Minute

// Dist is a distribution of delays. The zero value means no delay. Draws are between zero and one
// minute.
type Dist struct {
	Kind  DistKind
	A, B  time.Duration // constant: A; uniform: A to B; normal: mean A, standard deviation B; Pareto: minimum A
	Alpha float64       // Pareto only: smaller means a heavier tail; the mean is finite above 1
}

func Constant(d time.Duration) Dist { return Dist{A: d} }

func Uniform(low, high time.Duration) Dist { return Dist{Kind: KindUniform, A: low, B: high} }

// Normal yields normally distributed values, cut off at 0.
func Normal(mean, deviation time.Duration) Dist {
	return Dist{Kind: KindNormal, A: mean, B: deviation}
}

// Pareto yields at least low, with the heavy tail of real networks: P(X > x) = (low/x)^alpha.
func Pareto(low time.Duration, alpha float64) Dist {
	return Dist{Kind: KindPareto, A: low, Alpha: alpha}
}

// Draw maps the random number r to a delay.
func (d Dist) Draw(r uint64) time.Duration {
	switch d.Kind {
	case KindUniform:
		return bounded(float64(d.A) + unit(r)*float64(max(d.B, d.A)-d.A))
	case KindNormal:
		// Box-Muller transform. The second random number is a hash of the first.
		radius := math.Sqrt(-2 * math.Log(1-unit(r)))
		return bounded(float64(d.A) + float64(d.B)*radius*math.Cos(2*math.Pi*unit(mix(r))))
	case KindPareto:
		return bounded(float64(d.A) / math.Pow(1-unit(r), 1/max(d.Alpha, 0.1)))
	}
	return bounded(float64(d.A))
}

func bounded(d float64) time.Duration {
	return time.Duration(min(max(d, 0), float64(maxDelay)))
}

// unit maps random bits to a number in [0, 1).
func unit(r uint64) float64 { return float64(r>>11) / (1 << 53) }

// mix is the finalizer of splitmix64: each bit of the result depends on each bit of x.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// The kinds of random decision. Each decision about a packet uses its own random number.
const (
	rollDelay uint64 = iota + 1
	rollLoss
	rollDuplicate
	rollReorder
	rollLate
	rollAnswer   // delay of a reset that answers a segment
	rollOpen     // delay of the first packet of a stream
	rollOpenLoss // whether that packet is lost
	rollAccept   // delay of the answer to that packet
	rollAcceptLoss
	rollKinds
)

// rollBits is the number of bits that hold the kind of decision. The others hold the sequence
// number.
const rollBits = 4

const _ = uint(1<<rollBits - rollKinds) // the kinds must fit into rollBits

// roll returns the random number for one kind of decision about packet seq on a link. It is a pure
// hash, so it does not depend on goroutine scheduling.
func roll(link, seq, kind uint64) uint64 { return mix(link ^ mix(seq<<rollBits|kind)) }

// chance maps the random number r to true with probability p.
func chance(p float64, r uint64) bool { return p > 0 && unit(r) < p }

// IsZero reports whether the distribution is the zero value.
func (d Dist) IsZero() bool { return d == Dist{} }

// String returns the text that UnmarshalText reads.
func (d Dist) String() string {
	switch d.Kind {
	case KindUniform:
		return fmt.Sprintf("uniform %v %v", d.A, d.B)
	case KindNormal:
		return fmt.Sprintf("normal %v %v", d.A, d.B)
	case KindPareto:
		return fmt.Sprintf("pareto %v %v", d.A, d.Alpha)
	}
	return d.A.String()
}

// MarshalText implements encoding.TextMarshaler.
func (d Dist) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

var errDist = errors.New(`want "2ms", "uniform 1ms 5ms", "normal 10ms 2ms" or "pareto 1ms 1.5"`)

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Dist) UnmarshalText(text []byte) error {
	f := strings.Fields(string(text))
	bad := fmt.Errorf("%q is not a duration distribution; %w", text, errDist)
	times := make([]time.Duration, len(f))
	for i := range f {
		t, err := time.ParseDuration(f[i])
		if err == nil && t >= 0 {
			times[i] = t
		} else if i > 0 && !(f[0] == "pareto" && i == 2) || len(f) == 1 {
			return bad
		}
	}
	switch {
	case len(f) == 1:
		*d = Constant(times[0])
	case len(f) != 3:
		return bad
	case f[0] == "uniform" && times[1] <= times[2]:
		*d = Uniform(times[1], times[2])
	case f[0] == "normal":
		*d = Normal(times[1], times[2])
	case f[0] == "pareto":
		alpha, err := strconv.ParseFloat(f[2], 64)
		if err != nil || !(alpha > 0 && alpha <= 100) {
			return bad
		}
		*d = Pareto(times[1], alpha)
	default:
		return bad
	}
	return nil
}
