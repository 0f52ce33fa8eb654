package state

import "github.com/picketd/picket/internal/protocol/stopped"

const keyStops = "stops"

// SaveStops replaces the list of the daemons that users have stopped on this host.
func (s *State) SaveStops(list stopped.List) error {
	return s.putJSON(bucketSequences, keyStops, list)
}

// LoadStops returns what SaveStops has saved.
func (s *State) LoadStops() (list stopped.List, err error) {
	_, err = s.getJSON(bucketSequences, keyStops, &list)
	return list, err
}
