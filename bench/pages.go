package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"

	"google.golang.org/grpc"

	"github.com/meshnode/meshnode/bench/pb"
	"github.com/meshnode/meshnode/rpc"
	_ "github.com/meshnode/meshnode/rpc/protobuf"
)

// page is a realistic message of any size. pb.Page is the same for protobuf.
type page struct {
	Text     string    `json:"text"`
	Products []product `json:"products"`
	Repeat   int32     `json:"repeat"` // how many copies a stream returns
}

type product struct {
	ID        int64    `json:"id"`
	SKU       string   `json:"sku"`
	Name      string   `json:"name"`
	Quantity  int32    `json:"quantity"`
	Price     float64  `json:"price"`
	InStock   bool     `json:"in_stock"`
	Tags      []string `json:"tags"`
	UpdatedAt int64    `json:"updated_at"`
}

var (
	echoPage    = rpc.NewMethod[page, page]("bench.Page")
	echoProto   = rpc.NewMethod[pb.Page, pb.Page]("bench.Proto")
	readText    = rpc.NewMethod[int, page]("bench.Text") // the request is its length
	repeatPages = rpc.NewStream[page, page]("bench.Pages")
)

const maxReadText = 100_000

func servePages(r rpc.Registrar) {
	echoPage.Handle(r, func(_ context.Context, p *page) (*page, error) { return p, nil })
	echoProto.Handle(r, func(_ context.Context, p *pb.Page) (*pb.Page, error) { return p, nil })
	text := sync.OnceValue(func() string { return strings.Repeat("x", maxReadText) })
	readText.Handle(r, func(_ context.Context, length *int) (*page, error) { return &page{Text: text()[:*length]}, nil })
	repeatPages.Handle(r, func(_ context.Context, s *rpc.ServerStream[page, page]) error {
		p, err := s.Recv()
		for i := int32(0); err == nil && i < p.Repeat; i++ {
			err = s.Send(p)
		}
		return err
	})
}

// grpcPages is servePages for grpc-go.
var grpcPages = grpc.ServiceDesc{
	ServiceName: "bench.Pages",
	Methods: []grpc.MethodDesc{{MethodName: "Echo", Handler: func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		p := new(pb.Page)
		return p, decode(p)
	}}},
	Streams: []grpc.StreamDesc{{StreamName: "Repeat", ServerStreams: true, Handler: func(_ any, s grpc.ServerStream) error {
		p := new(pb.Page)
		err := s.RecvMsg(p)
		for i := int32(0); err == nil && i < p.Repeat; i++ {
			err = s.SendMsg(p)
		}
		return err
	}}},
}

// shape describes the pages of a row by their mean size.
type shape struct {
	textBytes int
	products  int
	repeat    int32
}

// variants is how many different pages a row sends. Their sizes differ by up to a quarter from the mean.
const variants = 8

var words = strings.Fields("steel oak linen compact cordless folding kitchen garden lamp shelf kettle blanket set of with for")

// pages returns the same variants each time.
func (s shape) pages() []*page {
	random := rand.New(rand.NewPCG(1, 2))
	phrase := func(bytes int) string {
		var text strings.Builder
		for text.Len() < bytes {
			text.WriteString(words[random.IntN(len(words))] + " ")
		}
		return text.String()[:bytes]
	}
	all := make([]*page, variants)
	for i := range all {
		vary := func(mean int) int { return mean + mean*(2*i+1-variants)/(4*variants) }
		all[i] = &page{Text: phrase(vary(s.textBytes)), Repeat: s.repeat}
		for range vary(s.products) {
			p := product{
				ID: random.Int64N(1e9), SKU: fmt.Sprintf("SKU-%07d", random.IntN(1e7)), Name: phrase(10 + random.IntN(30)),
				Quantity: random.Int32N(500), Price: float64(random.IntN(1e5)) / 100, InStock: random.IntN(4) > 0,
				UpdatedAt: 1.8e12 + random.Int64N(1e9),
			}
			for range random.IntN(3) {
				p.Tags = append(p.Tags, words[random.IntN(len(words))])
			}
			all[i].Products = append(all[i].Products, p)
		}
	}
	return all
}

// protoPages returns the same content as pages.
func (s shape) protoPages() (all []*pb.Page) {
	for _, from := range s.pages() {
		to := &pb.Page{Text: from.Text, Repeat: from.Repeat}
		for _, p := range from.Products {
			to.Products = append(to.Products, &pb.Product{
				Id: p.ID, Sku: p.SKU, Name: p.Name, Quantity: p.Quantity, Price: p.Price, InStock: p.InStock, Tags: p.Tags, UpdatedAt: p.UpdatedAt,
			})
		}
		all = append(all, to)
	}
	return all
}

// checkEcho compares only sizes, so that it costs no time. The variants differ in those.
func checkEcho(sent, got int) error {
	if sent != got {
		return fmt.Errorf("wrong reply: the size %d for %d", got, sent)
	}
	return nil
}

func (p *page) size() int { return len(p.Text) + len(p.Products) }

func protoSize(p *pb.Page) int { return len(p.GetText()) + len(p.GetProducts()) }
