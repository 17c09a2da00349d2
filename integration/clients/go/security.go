package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"strings"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	kafkaplain "github.com/segmentio/kafka-go/sasl/plain"
	kafkascram "github.com/segmentio/kafka-go/sasl/scram"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	franzplain "github.com/twmb/franz-go/pkg/sasl/plain"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/xdg-go/scram"
)

// security is the TLS and SASL configuration of all libraries. The zero value is PLAINTEXT.
type security struct {
	tls       *tls.Config
	mechanism string
	user      string
	// password is the token if the mechanism is OAUTHBEARER.
	password string
}

// readSecurity reads a file with librdkafka's property names; an empty path means PLAINTEXT.
func readSecurity(path string) (security, error) {
	if path == "" {
		return security{}, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return security{}, err
	}
	set := map[string]string{}
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		set[key] = value
	}
	s := security{mechanism: set["sasl.mechanisms"], user: set["sasl.username"], password: set["sasl.password"]}
	if strings.HasSuffix(strings.ToUpper(set["security.protocol"]), "SSL") {
		s.tls, err = readTLS(set)
	}
	return s, err
}

func readTLS(set map[string]string) (*tls.Config, error) {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	authorities, err := os.ReadFile(set["ssl.ca.location"])
	if err != nil || !config.RootCAs.AppendCertsFromPEM(authorities) {
		return nil, errors.Join(errors.New("no certificate in ssl.ca.location"), err)
	}
	if path := set["ssl.certificate.location"]; path != "" {
		own, err := tls.LoadX509KeyPair(path, set["ssl.key.location"])
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{own}
	}
	return config, nil
}

func (s security) franzOptions() []kgo.Opt {
	var options []kgo.Opt
	if s.tls != nil {
		options = append(options, kgo.DialTLSConfig(s.tls))
	}
	switch s.mechanism {
	case "PLAIN":
		return append(options, kgo.SASL(franzplain.Auth{User: s.user, Pass: s.password}.AsMechanism()))
	case "SCRAM-SHA-256":
		return append(options, kgo.SASL(franzscram.Auth{User: s.user, Pass: s.password}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		return append(options, kgo.SASL(franzscram.Auth{User: s.user, Pass: s.password}.AsSha512Mechanism()))
	case "OAUTHBEARER":
		token := func(context.Context) (oauth.Auth, error) { return oauth.Auth{Token: s.password}, nil }
		return append(options, kgo.SASL(oauth.Oauth(token)))
	}
	return options
}

func (s security) applyToSarama(config *sarama.Config) {
	config.Net.TLS.Enable, config.Net.TLS.Config = s.tls != nil, s.tls
	login := &config.Net.SASL
	login.Enable, login.Mechanism = s.mechanism != "", sarama.SASLMechanism(s.mechanism)
	if login.Enable {
		login.User, login.Password, login.TokenProvider = s.user, s.password, s
	}
	hash := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{hash: hash[s.mechanism]} }
}

// Token implements sarama.AccessTokenProvider.
func (s security) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: s.password}, nil
}

// saramaScram is the SCRAM client that Sarama leaves to its users.
type saramaScram struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (s *saramaScram) Begin(user, password, actAs string) error {
	client, err := s.hash.NewClient(user, password, actAs)
	if err == nil {
		s.ClientConversation = client.NewConversation()
	}
	return err
}

// applyToKafkaGo configures the default dialer. kafka-go has no OAUTHBEARER.
func (s security) applyToKafkaGo() (err error) {
	dialer := kafka.DefaultDialer
	dialer.TLS = s.tls
	switch s.mechanism {
	case "PLAIN":
		dialer.SASLMechanism = kafkaplain.Mechanism{Username: s.user, Password: s.password}
	case "SCRAM-SHA-256":
		dialer.SASLMechanism, err = kafkascram.Mechanism(kafkascram.SHA256, s.user, s.password)
	case "SCRAM-SHA-512":
		dialer.SASLMechanism, err = kafkascram.Mechanism(kafkascram.SHA512, s.user, s.password)
	}
	return err
}
