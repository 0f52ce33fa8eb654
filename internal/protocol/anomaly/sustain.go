package anomaly

// Sustaining returns the result with those anomalies of the last result whose end it cannot show. Otherwise one failed measurement would
// release a held change.
func (r Result) Sustaining(last Result) Result {
	sendsAgain := r.Sent.New != nil && last.Sent.Old != nil && *r.Sent.New >= last.minSentShare()*(*last.Sent.Old)
	lacksWarnings := last.RepeatsWarnings && r.Errors.New == nil
	isUnknown := r.Sent.Verdict == NotCompared || lacksWarnings
	if last.Sent.Verdict == Anomaly && isUnknown && !sendsAgain {
		r.Sent, r.RepeatsWarnings = last.Sent, last.RepeatsWarnings
	}
	if last.Sent.Brief != "" && !last.Pending && r.Sent.Verdict == Anomaly {
		r.Sent.Brief = last.Sent.Brief // each other percentage would be a new status for all hosts
	}
	if last.Errors.Verdict == Anomaly && r.Errors.New == nil {
		r.Errors, r.Lines = last.Errors, last.Lines
	}
	return r
}
