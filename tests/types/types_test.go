// Package types sends types of popular Go modules through package rpc. It is a module of its own, to keep those out of
// meshnode's dependencies.
package types

import (
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"fmt"
	"math/big"
	"net/netip"
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/Masterminds/semver/v3"
	"github.com/bits-and-blooms/bitset"
	"github.com/cockroachdb/apd/v3"
	gogo "github.com/gogo/protobuf/types"
	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"github.com/holiman/uint256"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/rs/xid"
	"github.com/shopspring/decimal"
	"go.mongodb.org/mongo-driver/v2/bson"
	"golang.org/x/oauth2"
	"golang.org/x/text/language"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/meshnode/meshnode/rpc"
	_ "github.com/meshnode/meshnode/rpc/protobuf"
)

// sample is a value, and a way to declare its type.
type sample struct {
	value any
	codec func() *rpc.Codec
}

func of[T any](value *T) sample {
	return sample{value, func() *rpc.Codec { return rpc.NewMethod[T, int]("types.Send").Spec().Request() }}
}

func (s sample) name() string { return reflect.TypeOf(s.value).Elem().String() }

// send returns a hash of the bytes if the value arrives whole, and otherwise "refused" or "lost" with an explanation.
func (s sample) send() (outcome, why string) {
	defer func() {
		if refusal := recover(); refusal != nil {
			outcome, why = "refused", fmt.Sprint(refusal)
		}
	}()
	body, err := s.codec().EncodeSorted(nil, s.value, 0)
	if err != nil {
		return "lost", err.Error()
	}
	arrived, err := s.codec().Decode(body)
	want, jsonErr := json.Marshal(s.value)
	if got, _ := json.Marshal(arrived); err != nil || jsonErr != nil || string(got) != string(want) {
		return "lost", fmt.Sprintf("%s has arrived as %s (%v, %v)", want, got, err, jsonErr)
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(body)), ""
}

func samples() []sample {
	time.Local = time.UTC
	at := time.Unix(1e9, 0).UTC()
	memory := resource.MustParse("2Gi")
	series := prompb.TimeSeries{
		Labels:     []prompb.Label{{Name: "job", Value: "api"}},
		Samples:    []prompb.Sample{{Value: 1.5, Timestamp: 7}},
		Histograms: []prompb.Histogram{{Count: &prompb.Histogram_CountInt{CountInt: 3}}},
	}
	container := corev1.Container{Name: "api", Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"memory": memory}}}
	return []sample{
		of(&memory),
		of(&runtime.RawExtension{Raw: []byte(`{"a":1}`)}),
		of(fromJSON[metav1.FieldsV1](`{"f:a":{}}`)),
		of(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "api"}, Spec: corev1.PodSpec{Containers: []corev1.Container{container}}}),
		of(&corev1.Toleration{Key: "gpu"}),
		of(&metav1.Time{Time: at}),
		of(&metav1.Duration{Duration: time.Minute}),
		of(new(intstr.FromString("50%"))),
		of(&unstructured.Unstructured{Object: map[string]any{"kind": "Tea"}}),
		of(&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{series}}),
		of(&prompb.Label{Name: "job", Value: "api"}),
		of(new(labels.FromStrings("job", "api"))),
		of(&model.Sample{Metric: model.Metric{"job": "api"}, Value: 2, Timestamp: 7}),
		of(new(model.Duration(time.Hour))),
		of(&gogo.Timestamp{Seconds: 7}),
		of(&gogo.Struct{Fields: map[string]*gogo.Value{"a": {Kind: &gogo.Value_BoolValue{BoolValue: true}}}}),
		of(timestamppb.New(at)),
		of(new(decimal.RequireFromString("1.25"))),
		of(new(decimal.NewNullDecimal(decimal.NewFromInt(3)))),
		of(apd.New(125, -2)),
		of(uint256.NewInt(7)),
		of(&uuid.UUID{1}),
		of(&uuid.NullUUID{UUID: uuid.UUID{1}, Valid: true}),
		of(&ulid.ULID{1}),
		of(&xid.ID{1}),
		of(semver.MustParse("1.2.3-rc.1")),
		of(bitset.New(8).Set(3)),
		of(&bson.ObjectID{1}),
		of(new(bson.NewDecimal128(0x3040<<48, 7))),
		of(&pgtype.Numeric{Int: big.NewInt(125), Exp: -2, Valid: true}),
		of(&pgtype.Timestamptz{Time: at, Valid: true}),
		of(&oauth2.Token{AccessToken: "a", Expiry: at}),
		of(&jwt.RegisteredClaims{Subject: "alice", ExpiresAt: jwt.NewNumericDate(at)}),
		of(new(language.German)),
		of(&sql.NullString{String: "a", Valid: true}),
		of(&url.URL{Scheme: "https", Host: "example.com"}),
		of(new(netip.MustParsePrefix("10.0.0.0/8"))),
	}
}

func fromJSON[T any](text string) *T {
	v := new(T)
	if err := json.Unmarshal([]byte(text), v); err != nil {
		panic(err)
	}
	return v
}

// testdata/0.4.txt has the outcome of each sample in release 0.4. Never update its lines with a later release.
func TestTypesKeepTheirBytesOrAreRefusedWithARemedy(t *testing.T) {
	recorded, err := os.ReadFile("testdata/0.4.txt")
	if err != nil {
		t.Fatal(err)
	}
	before := map[string]string{}
	for line := range strings.Lines(string(recorded)) {
		before[strings.Fields(line)[0]] = strings.Fields(line)[1]
	}
	var refused []sample
	for _, s := range samples() {
		outcome, why := s.send()
		want := map[string]string{"lost": "refused", "refused": outcome}[before[s.name()]]
		if want == "" {
			want = before[s.name()]
		}
		if outcome != want || outcome == "lost" || outcome == "refused" && !strings.Contains(why, "rpc.RegisterJSON") {
			t.Errorf("%s %s (0.4: %s) %s", s.name(), outcome, before[s.name()], why)
		} else if outcome == "refused" {
			refused = append(refused, s)
		}
	}
	applyRemedies()
	for _, s := range refused {
		if outcome, why := s.send(); why != "" {
			t.Errorf("%s is still %s: %s", s.name(), outcome, why)
		}
	}
}

func applyRemedies() {
	rpc.RegisterJSON[resource.Quantity]()
	rpc.RegisterJSON[runtime.RawExtension]()
	rpc.RegisterJSON[metav1.FieldsV1]()
	rpc.RegisterJSON[labels.Labels]()
	rpc.RegisterJSON[bson.Decimal128]()
}

func TestDeepLegacyMessageIsRejected(t *testing.T) {
	deep := new(gogo.Value)
	for range 200 {
		deep = &gogo.Value{Kind: &gogo.Value_StructValue{StructValue: &gogo.Struct{Fields: map[string]*gogo.Value{"": deep}}}}
	}
	if _, why := of(deep).send(); !strings.Contains(why, "nested too deeply") {
		t.Errorf("600 levels: %.200s", why)
	}
}
