package main

import (
	"bytes"
	"fmt"
	"slices"
)

const fingerpost = "fingerpost"

var scenarios = []struct{ name, title, detail string }{
	{"healthy", "All pods healthy", ""},
	{"one-slow", "One slow pod", "10 times slower"},
	{"few-calls", "One slow pod", "at 25 calls/s"},
	{"one-fails", "One pod fails", ""},
	{"one-hangs", "One pod hangs", ""},
	{"unequal", "Unequal pods", "70% load, 245 calls/s"},
	{"pauses", "Pods pause", "Fingerpost with hedging"},
}

var ways = []struct{ name, label, color string }{
	{fingerpost, "Fingerpost", "#0969da"},
	{"peak-ewma-model", "Peak EWMA (a model, without a proxy)", "#d98a1f"},
	{"least-request", "Envoy least request", "#6e7781"},
	{"round-robin", "Round robin", "#b6bec7"},
}

// panel is a column of bars for one figure.
type panel struct {
	figure, title string
	format        string // of a value
	left, width   float64
	limit         float64 // the value of a full bar; longer bars are cut
}

var panels = []panel{
	{"p99", "p99 latency", "%.0f ms", 180, 320, 250},
	{"failed", "Failed calls", "%.1f%%", 580, 170, 30},
}

// Dimensions in pixels.
const (
	width, margin = 820, 20
	top           = 100
	barPitch      = 13
	rowPitch      = 66
)

// header is a format for the width and height. The image has its own background, so it is readable on any page.
const header = `<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" role="img"
 font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">
<title>p99 latency and failed calls of four load balancers, with slow and failing pods</title>
<rect width="%[1]d" height="%[2]d" rx="8" fill="#fff"/>
`

const (
	bold  = ` font-weight="bold"`
	small = ` font-size="11"`
)

type canvas struct{ bytes.Buffer }

func (c *canvas) text(x, y float64, style, text string) {
	fmt.Fprintf(c, "<text x=\"%.1f\" y=\"%.1f\"%s>%s</text>\n", x, y, style, text)
}

func (c *canvas) rect(x, y, w, h float64, color string) {
	fmt.Fprintf(c, "<rect x=\"%.1f\" y=\"%.1f\" width=\"%.1f\" height=\"%.1f\" fill=%q/>\n", x, y, w, h, color)
}

func draw(results []result) ([]byte, error) {
	var c canvas
	fmt.Fprintf(&c, header, width, top+len(scenarios)*rowPitch+4)
	c.text(margin, 28, "", "10 pods, 10 ms of work per call, 200 calls per second, a 1 s deadline. Lower is better.")
	c.legend(54)
	for _, p := range panels {
		c.text(p.left, top-16, bold, p.title)
	}
	for row, s := range scenarios {
		y := float64(top + row*rowPitch)
		c.rect(margin, y-8, width-2*margin, 1, "#d8dee4")
		c.text(margin, y+22, bold, s.title)
		if s.detail != "" {
			c.text(margin, y+38, small, s.detail)
		}
		for _, p := range panels {
			for i, w := range ways {
				value, err := find(results, "balance/"+s.name+"/"+p.figure, w.name)
				if err != nil {
					return nil, err
				}
				c.bar(p, y+float64(i*barPitch), value, w.color)
			}
		}
	}
	c.WriteString("</svg>\n")
	return c.Bytes(), nil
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

func (c *canvas) bar(p panel, y, value float64, color string) {
	length := max(min(value/p.limit, 1)*p.width, 1)
	c.rect(p.left, y, length, barPitch-2, color)
	if value > p.limit { // a gap shows that the bar is cut
		c.rect(p.left+length-14, y, 4, barPitch-2, "#fff")
	}
	c.text(p.left+length+5, y+barPitch-3.5, small, fmt.Sprintf(p.format, value))
}

// find returns the value of a way in the named result.
func find(results []result, name, way string) (float64, error) {
	i := slices.IndexFunc(results, func(r result) bool { return r.Name == name })
	switch {
	case i < 0:
		return 0, fmt.Errorf("%s is missing", name)
	case results[i].Short:
		return 0, fmt.Errorf("%s is from a short run", name)
	case way == fingerpost:
		return results[i].Value, nil
	}
	value, ok := results[i].Others[way]
	if !ok {
		return 0, fmt.Errorf("%s has no value for %s", name, way)
	}
	return value, nil
}
