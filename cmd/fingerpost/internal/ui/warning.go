package ui

// Warning is a problem that belongs to no edge. Keep it in sync with assets/types.d.ts.
type Warning struct {
	// Headline has a few words. It identifies the warning, so it must be unique and stay the same between refreshes.
	Headline string   `json:"headline"`
	Details  []string `json:"details"`
}

func (s *Server) warnings(last *snapshot) []Warning {
	all := []Warning{}
	if len(last.warnings) > 0 {
		all = append(all, Warning{"Data from some agents is missing", last.warnings})
	}
	if s.Warnings != nil {
		all = append(all, s.Warnings(last.reports)...)
	}
	return all
}
