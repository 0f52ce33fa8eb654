package cluster

import "context"

// PathRenew is where a host requests the renewal of the connection's client certificate. The agent serves it, not the Replication.
const PathRenew = PeerPath + "renew"

// AskRenewal asks a host to renew this host's certificate, and returns the renewed certificate (DER).
func (p *Peers) AskRenewal(ctx context.Context, node string) ([]byte, error) {
	return p.post(ctx, node, PathRenew, nil, maxCredentialLength)
}
