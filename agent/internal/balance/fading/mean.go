// Package fading provides a weighted mean whose older values lose their weight.
package fading

// Mean is a weighted mean. The zero value is empty.
type Mean struct{ Sum, Weight float64 }

// Add adds a value.
func (m *Mean) Add(value, weight float64) {
	m.Sum += value * weight
	m.Weight += weight
}

// Count adds 1 if the condition holds, and otherwise 0, so that the mean is a share.
func (m *Mean) Count(condition bool, weight float64) {
	if m.Weight += weight; condition {
		m.Sum += weight
	}
}

// Plus returns the mean with another mean added, whose weight is scaled by the factor.
func (m Mean) Plus(other Mean, factor float64) Mean {
	return Mean{m.Sum + factor*other.Sum, m.Weight + factor*other.Weight}
}

// Fade scales the weight of all values.
func (m *Mean) Fade(factor float64) { *m = Mean{}.Plus(*m, factor) }

// Or returns the mean, or the fallback if practically nothing was added.
func (m Mean) Or(fallback float64) float64 {
	if m.Weight < 1e-6 {
		return fallback
	}
	return m.Sum / m.Weight
}
