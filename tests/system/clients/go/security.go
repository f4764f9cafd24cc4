package main

import (
	"crypto/tls"
	"crypto/x509"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// security has the TLS and SASL settings from the variables that tests/system/clients/security.rs sets.
func security() []kgo.Opt {
	options := []kgo.Opt{}
	if ca := os.Getenv("CLIENT_CA"); ca != "" {
		pem, err := os.ReadFile(ca)
		if err != nil {
			panic(err)
		}
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(pem)
		if certificate := os.Getenv("CLIENT_CERTIFICATE"); certificate != "" {
			identity, err := tls.LoadX509KeyPair(certificate, os.Getenv("CLIENT_KEY"))
			if err != nil {
				panic(err)
			}
			config.Certificates = []tls.Certificate{identity}
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	user, password := os.Getenv("CLIENT_USER"), os.Getenv("CLIENT_PASSWORD")
	switch os.Getenv("CLIENT_MECHANISM") {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: os.Getenv("CLIENT_TOKEN")}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()))
	}
	return options
}
