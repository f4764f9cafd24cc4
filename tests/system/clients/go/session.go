package main

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Follows the heartbeats of a member. On a busy machine they can be so late that the broker is right to remove it.
type session struct {
	timeout time.Duration

	mu      sync.Mutex
	renewed time.Time
	// Whether a heartbeat was too late since the last assignment.
	wasLate bool
}

// The client calls this after each request.
func (s *session) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, request kgo.BrokerE2E) {
	if request.Err() != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch kmsg.Key(key) {
	case kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat:
		s.wasLate = s.isLate()
		s.renewed = time.Now().Add(-request.DurationE2E())
	case kmsg.JoinGroup:
		// A session does not end while its member waits for this response.
		s.renewed = time.Now()
	}
}

func (s *session) assigned() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wasLate = false
}

func (s *session) mayHaveEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isLate()
}

func (s *session) isLate() bool {
	return s.wasLate || time.Since(s.renewed) >= s.timeout
}
