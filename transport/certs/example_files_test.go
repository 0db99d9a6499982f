package certs_test

import (
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/meshnode/meshnode/transport/certs"
)

// A certificate for a node goes to the machine of that node, in two files.
func ExamplePair_WriteFiles() {
	dir, err := os.MkdirTemp("", "certs")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ca, err := certs.NewAuthority(certs.AuthorityOptions{})
	if err != nil {
		log.Fatal(err)
	}
	pair, err := ca.IssueNode("node-1", certs.DefaultValid)
	if err != nil {
		log.Fatal(err)
	}
	cert, key := filepath.Join(dir, "node-1.crt"), filepath.Join(dir, "node-1.key")
	if err := pair.WriteFiles(cert, key, false); err != nil {
		log.Fatal(err)
	}
	err = pair.WriteFiles(cert, key, false)
	fmt.Println("not a second time:", errors.Is(err, certs.ErrExists))

	read, err := certs.ReadFiles(cert, key)
	if err != nil {
		log.Fatal(err)
	}
	x, err := read.Certificate()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("for", certs.Names(x))
	// Output:
	// not a second time: true
	// for [node-1]
}

// The authority's own files are enough to issue more certificates later.
func ExampleLoadAuthority() {
	first, err := certs.NewAuthority(certs.AuthorityOptions{Name: "shop"})
	if err != nil {
		log.Fatal(err)
	}
	ca, err := certs.LoadAuthority(first.Pair()) // in an app, from certs.ReadFiles
	if err != nil {
		log.Fatal(err)
	}
	pair, err := ca.IssueClient("alice", time.Hour)
	if err != nil {
		log.Fatal(err)
	}
	x, err := pair.Certificate()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(certs.Subject(x), "by", x.Issuer.CommonName)
	fmt.Println("names of nodes:", len(certs.Names(x)))
	// Output:
	// alice by shop
	// names of nodes: 0
}
