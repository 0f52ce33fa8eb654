//go:build hollow

package cluster

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"log"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/protocol/wellknown"
)

const (
	// hollowBatch is the number of statuses in one push.
	hollowBatch = 250
	// hollowJointDelay replaces jointSignDelay, so that a measurement need not wait.
	hollowJointDelay = 3 * time.Second
)

// hollowMirror makes every peer repeat the report and the statuses of the model.
type hollowMirror struct {
	*hollow
	client   *http.Client
	sequence uint64
}

func newHollowMirror(h *hollow) *hollowMirror {
	id := h.peers[0].identity
	return &hollowMirror{hollow: h, client: &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: id.Authorities, ServerName: h.Model, Certificates: []tls.Certificate{id.Certificate}},
	}}}
}

func (m *hollowMirror) run() error {
	repeated, reported := map[string]string{}, false
	var changedAt time.Time
	for ; ; time.Sleep(100 * time.Millisecond) {
		if report, ok := m.store.Get(hollowReportKey(m.Model)); ok && !reported {
			if err := m.repeatReport(report); err != nil {
				return fmt.Errorf("cannot repeat the report of %s: %w", m.Model, err)
			}
			reported = true
		}
		for _, st := range m.statuses.Of(m.Model) {
			if st.Unit != jointUnit && repeated[st.Unit] != string(st.Body) {
				m.sayAll(func(peer int) Status { return Status{Unit: st.Unit, Body: m.Vary(st.Body, peer)} })
				repeated[st.Unit], changedAt = string(st.Body), time.Now()
			}
		}
		if !changedAt.IsZero() && time.Since(changedAt) > hollowJointDelay {
			m.sayAll(func(peer int) Status {
				hash, _, _ := m.statuses.jointHash(m.peers[peer].Node, nil)
				return Status{Unit: jointUnit, extension: hash[:]}
			})
			changedAt = time.Time{}
		}
	}
}

func hollowReportKey(node string) string { return "Host//" + node }

// repeatReport signs a copy of the model's report for each peer. Real hosts find the copies by comparison.
func (m *hollowMirror) repeatReport(report Object) error {
	db, err := bbolt.Open(filepath.Join(m.Dir, "hollow-reports.db"), 0o600, &bbolt.Options{NoSync: true})
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	writer, err := OpenStore(db, "", time.Now)
	if err != nil {
		return err
	}
	var reports []Object
	for _, p := range m.peers {
		writer.origin, writer.seal = p.Node, m.sealOf(p)
		body := []byte(strings.NewReplacer(m.Model, p.Node, m.ModelAddr.String(), p.addr.String()).Replace(string(report.Body)))
		signed, err := writer.PutAll([]Write{{Key: hollowReportKey(p.Node), Body: body, Hash: sha256.Sum256(body), Author: "picketd"}})
		if err != nil {
			return err
		}
		reports = append(reports, signed...)
	}
	_, _, err = m.store.MergeAll(reports)
	return err
}

// sayAll signs a status for every peer, and pushes them to the model as its neighbour would.
func (m *hollowMirror) sayAll(statusOf func(peer int) Status) {
	m.sequence++
	var batch []byte
	for i, p := range m.peers {
		st := statusOf(i)
		st.Node, st.Sequence = p.Node, m.sequence
		st.Signature = p.sign(st.signedMessage(m.Fleet))
		m.statuses.storeNew([]signedStatus{{Status: st, certificate: p.Fingerprint, digest: st.digest()}})
		batch = wire.AppendRecord(batch, wire.Record{Set: setStatuses, Key: st.id().key(), Data: st.encode()})
		if (i+1)%hollowBatch == 0 || i == len(m.peers)-1 {
			m.push(batch)
			batch = nil
		}
	}
}

func (m *hollowMirror) push(batch []byte) {
	url := "https://" + netip.AddrPortFrom(m.ModelAddr, wellknown.APIPort).String() + pathPush
	res, err := m.client.Post(url, "", bytes.NewReader(wire.AppendBytes(nil, batch)))
	if err == nil {
		err = res.Body.Close()
	}
	if err != nil {
		log.Printf("cannot push statuses, so %s has to find them by comparison: %v", m.Model, err)
	}
}
