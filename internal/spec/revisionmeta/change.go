package revisionmeta

// Difference is one difference between the contents of two revisions. It has values, so it is only for users who may read ConfigMaps.
type Difference struct {
	// ConfigMap is an entry of Contents. That of a Secret has only a Note.
	ConfigMap string `json:"configMap"`
	// Key is empty if Note is about the whole ConfigMap.
	Key string `json:"key,omitempty"`
	// Lines are the result of linediff.Compare.
	Lines []string `json:"lines,omitempty"`
	// Note says what Lines do not show, or why there are none.
	Note string `json:"note,omitempty"`
}

// ChangeList is the response of route.DaemonSetChanges.
type ChangeList struct {
	Changes []Difference `json:"changes"`
}
