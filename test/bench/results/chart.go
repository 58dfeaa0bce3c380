package main

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
)

const chartPath = "docs/images/balance.svg"

// scenario is a group of bars.
type scenario struct {
	name, title string
	figure      figure
}

func (s scenario) result(f figure) string { return "balance/faults/" + s.name + "/" + f.name }

type figure struct{ name, label string }

var (
	p99    = figure{"p99", "p99"}
	failed = figure{"failed", "failed calls"}
)

// scenarios is a selection that includes losses. The benchmarks page has all scenarios.
var scenarios = []scenario{
	{"one-10x", "One pod 10× slower", p99},
	{"half-5x", "Half of the pods 5× slower", p99},
	{"wide-10x", "4 of 40 pods slow, 10 nodes", p99},
	{"unequal", "Unequal pods, 1 node", p99},
	{"unequal-10-nodes", "Unequal pods, 10 nodes", p99},
	{"one-fails", "One pod fails", failed},
}

var ways = []struct{ name, label, color string }{
	{fingerpost, "Fingerpost", "#0969da"},
	{"virtual-peak-ewma", "Tuned peak EWMA (model)", "#d98a1f"},
	{"virtual-least-request", "Tuned least request (model)", "#6e7781"},
	{"virtual-round-robin", "Round robin (model)", "#b6bec7"},
}

// tie is the factor by which Fingerpost may exceed the best value before it is marked as behind.
const tie = 1.05

// Dimensions in pixels.
const (
	width, margin = 880, 20
	top           = 70
	columns       = 3
	columnPitch   = (width - 2*margin) / columns
	barWidth      = 130
	barPitch      = 13
	rowPitch      = 86
)

// header is a format for the width and height. The image has its own background, so it is readable on any page.
const header = `<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" role="img"
 font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">
<title>p99 latency and failed calls of four load balancers, with slow and failing pods</title>
<rect width="%[1]d" height="%[2]d" rx="8" fill="#fff"/>
`

const (
	bold    = ` font-weight="bold"`
	small   = ` font-size="11"`
	warning = small + ` fill="#cf222e"`
)

type canvas struct{ bytes.Buffer }

func (c *canvas) text(x, y float64, style, text string) {
	fmt.Fprintf(c, "<text x=\"%.1f\" y=\"%.1f\"%s>%s</text>\n", x, y, style, text)
}

func (c *canvas) rect(x, y, w, h float64, color string) {
	fmt.Fprintf(c, "<rect x=\"%.1f\" y=\"%.1f\" width=\"%.1f\" height=\"%.1f\" fill=%q/>\n", x, y, w, h, color)
}

func drawChart(f *figures) string {
	var c canvas
	rows := (len(scenarios) + columns - 1) / columns
	fmt.Fprintf(&c, header, width, top+rows*rowPitch+4)
	c.text(margin, 28, "", "Lower is better. Each scenario has its own scale. The p99 latency covers successful calls.")
	c.legend(54)
	for i, s := range scenarios {
		c.scenario(float64(margin+i%columns*columnPitch), float64(top+i/columns*rowPitch), s, f)
	}
	c.WriteString("</svg>\n")
	return c.String()
}

func (c *canvas) scenario(x, y float64, s scenario, f *figures) {
	var values []float64
	for _, w := range ways {
		values = append(values, f.value(s.result(s.figure), w.name))
	}
	c.rect(x, y, columnPitch-margin, 1, "#d8dee4")
	c.text(x, y+18, bold, s.title+": "+s.figure.label)
	for i, w := range ways {
		label, style := f.show(s.result(s.figure), w.name), small
		if s.figure == p99 && f.value(s.result(failed), w.name) > 0 {
			label += ", " + f.show(s.result(failed), w.name) + " fail"
		}
		if w.name == fingerpost && values[i] > tie*slices.Min(values) {
			label, style = label+" (behind)", warning
		}
		length, barTop := 1+barWidth*values[i]/cmp.Or(slices.Max(values), 1), y+26+float64(i*barPitch)
		c.rect(x, barTop, length, barPitch-2, w.color)
		c.text(x+length+5, barTop+barPitch-3.5, style, label)
	}
}

func (c *canvas) legend(y float64) {
	const letterWidth = 7 // enough for wide fallback fonts
	x := float64(margin)
	for _, w := range ways {
		c.rect(x, y-10, 11, 11, w.color)
		c.text(x+16, y, "", w.label)
		x += 44 + letterWidth*float64(len(w.label))
	}
}
