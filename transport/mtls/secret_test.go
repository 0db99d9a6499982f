package mtls

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"strings"
	"testing"
	"time"
)

// countingSecret has the bytes 0 to 31.
const countingSecret = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="

// Processes of different releases must derive the same keys. These values come from another implementation of HKDF and Ed25519.
func TestDerivedKeysNeverChange(t *testing.T) {
	random, _ := base64.StdEncoding.DecodeString(countingSecret)
	s, err := derive(random)
	if err != nil {
		t.Fatal(err)
	}
	for want, got := range map[string][]byte{
		"2f36d2573d6c893b1b03efbe31a19d21eaa1a2c7f942a1f547e851103381a873": s.gossipKey,
		"781e382ef94f3e38c5247a2ebe7c334d04a8ba278398974d72d9f6fdb3c85f45": s.ca.PublicKey.(ed25519.PublicKey),
		"ed2cbd1d580bb932645bd9bc1b20ce3c95a41f24de35657c1544c9c8fc82f432": s.certificate.Leaf.PublicKey.(ed25519.PublicKey),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x; want %s", got, want)
		}
	}
	if got := s.ca.Subject.String(); got != "CN=meshnode secret CA" {
		t.Errorf("the CA is %s", got)
	}
}

func TestDerivedCertificateIsValidOnAnyClock(t *testing.T) {
	own, err := NewFromSecret(countingSecret)
	if err != nil {
		t.Fatal(err)
	}
	for _, year := range []int{1601, 1969, 2030, 9000} {
		options := x509.VerifyOptions{Roots: own.Own().CAs, CurrentTime: time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)}
		if _, err := own.Own().Certificate.Leaf.Verify(options); err != nil {
			t.Errorf("in %d: %v", year, err)
		}
	}
}

func TestOnlyWhatKeygenPrintsIsASecret(t *testing.T) {
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	for text, cause := range map[string]string{
		" \n":                                      "empty",
		"hunter2":                                  "characters of base64",
		"correct horse battery staple":             "4 words",
		strings.TrimSuffix(countingSecret, "="):    "characters of base64",
		strings.Repeat("ab", 32):                   "48 bytes",
		encode("\x00 sixteen bytes\x01"):           "16 bytes",
		encode("a passphrase of 32 characters!!!"): "plain text",
		encode(strings.Repeat("\x00", 32)):         "not random",
		countingSecret + " hunter2":                "characters of base64",
	} {
		_, err := NewFromSecret(text)
		if err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%q: got %v; want %q", text, err, cause)
		}
	}
	for _, text := range []string{countingSecret + "\r\n", "\t" + countingSecret + "\n\n" + countingSecret} {
		if own, err := NewFromSecret(text); err != nil || len(GossipKeys(own)) != 1 {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzNewFromSecret(f *testing.F) {
	f.Add(countingSecret)
	f.Add(countingSecret + "\n" + countingSecret)
	f.Fuzz(func(t *testing.T, text string) {
		if own, err := NewFromSecret(text); err == nil && own.Valid() != nil {
			t.Errorf("%q gives invalid credentials: %v", text, own.Valid())
		}
	})
}
