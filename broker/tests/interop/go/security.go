package main

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// See python/security.py.
func security() []kgo.Opt {
	var options []kgo.Opt
	protocol, name, password := os.Getenv("SECURITY"), os.Getenv("SASL_USER"), os.Getenv("PASSWORD")
	if strings.HasSuffix(protocol, "SSL") {
		pem, err := os.ReadFile(os.Getenv("CA"))
		must(err)
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(pem)
		if own := os.Getenv("CERTIFICATE"); own != "" {
			certificate, err := tls.LoadX509KeyPair(own, own)
			must(err)
			config.Certificates = []tls.Certificate{certificate}
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	if strings.HasPrefix(protocol, "SASL") {
		switch os.Getenv("MECHANISM") {
		case "OAUTHBEARER":
			options = append(options, kgo.SASL(oauth.Auth{Token: os.Getenv("TOKEN")}.AsMechanism()))
		case "PLAIN":
			options = append(options, kgo.SASL(plain.Auth{User: name, Pass: password}.AsMechanism()))
		case "SCRAM-SHA-256":
			options = append(options, kgo.SASL(scram.Auth{User: name, Pass: password}.AsSha256Mechanism()))
		case "SCRAM-SHA-512":
			options = append(options, kgo.SASL(scram.Auth{User: name, Pass: password}.AsSha512Mechanism()))
		}
	}
	return options
}
