//go:build linux

package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

type column struct {
	title    string
	decimals int
}

var (
	jobRate        = column{"jobs/s", 0}
	serverPerJob   = column{"server µs/job", 0}
	clientPerJob   = column{"client µs/job", 0}
	syncsPerJob    = column{"syncs/job", 3}
	pushP50        = column{"push p50 ms", 2}
	startP50       = column{"start p50 ms", 2}
	startP99       = column{"start p99 ms", 1}
	entriesPerJob  = column{"entries/job", 3}
	serverPerEntry = column{"server µs/entry", 0}
	sleepsPerEntry = column{"sleeps/entry", 1}
	repeatedJobs   = column{"repeated", 0}
	serverCores    = column{"server cores", 4}
	otherCores     = column{"other cores", 2}

	columns = []column{
		jobRate, serverPerJob, clientPerJob, syncsPerJob, pushP50, startP50, startP99,
		entriesPerJob, serverPerEntry, sleepsPerEntry, repeatedJobs, serverCores, otherCores,
	}
)

// figures has the columns that apply to a measurement.
type figures map[column]float64

func (f figures) row(system string) string {
	cells := []string{system}
	for _, it := range columns {
		text := ""
		if value, ok := f[it]; ok {
			text = strconv.FormatFloat(value, 'f', it.decimals, 64)
		}
		cells = append(cells, text)
	}
	return row(cells)
}

// medians has the median of each column, but the maximum of repeated jobs.
func medians(runs []figures) figures {
	result := figures{}
	for _, it := range columns {
		var values []float64
		for _, run := range runs {
			if value, ok := run[it]; ok {
				values = append(values, value)
			}
		}
		slices.Sort(values)
		if count := len(values); count > 0 && it == repeatedJobs {
			result[it] = values[count-1]
		} else if count > 0 {
			result[it] = (values[(count-1)/2] + values[count/2]) / 2
		}
	}
	return result
}

func (c *campaign) printMedians(chosen []system, cases []load, disks []string) {
	header := []string{"system"}
	for _, it := range columns {
		header = append(header, it.title)
	}
	for _, disk := range disks {
		for _, l := range cases {
			var rows []string
			for _, s := range chosen {
				name, found := s.name, c.results[cell{s.name, l.Name, disk}]
				if len(found) < *runs {
					name += fmt.Sprintf(" (%d of %d runs)", len(found), *runs)
				}
				if len(found) > 0 {
					rows = append(rows, medians(found).row(name))
				}
			}
			printTable(title(l, disk), header, rows)
		}
	}
}

// criterion returns the column by which the systems are compared.
func (l load) criterion() column {
	switch {
	case l.isIdle():
		return serverCores
	case l.Rate > 0:
		return startP50
	}
	return jobRate
}

// score is higher for a better result, and 0 without one.
func (c *campaign) score(s system, l load, disk string) float64 {
	value := medians(c.results[cell{s.name, l.Name, disk}])[l.criterion()]
	if value > 0 && l.criterion() != jobRate {
		return 1 / value
	}
	return value
}

// ratio is empty unless the system and a peer have a result.
func (c *campaign) ratio(s system, l load, disk string) string {
	var best float64
	var name string
	for _, peer := range systems {
		if score := c.score(peer, l, disk); peer.isPeer() && score > best {
			best, name = score, peer.name
		}
	}
	if best == 0 || c.results[cell{s.name, l.Name, disk}] == nil {
		return ""
	}
	return fmt.Sprintf("%.2f (%s)", c.score(s, l, disk)/best, name)
}

func (c *campaign) printRatios(chosen []system, cases []load, disks []string) {
	header := []string{"case", "figure", "system"}
	for _, disk := range disks {
		header = append(header, disk+" disk")
	}
	var rows []string
	for _, l := range cases {
		figure := l.criterion().title
		if l.criterion() != jobRate {
			figure += ", inverted"
		}
		for _, s := range chosen {
			var ratios []string
			for _, disk := range disks {
				ratios = append(ratios, c.ratio(s, l, disk))
			}
			if !s.isPeer() && slices.Max(ratios) != "" {
				rows = append(rows, row(append([]string{l.Name, figure, s.name}, ratios...)))
			}
		}
	}
	printTable("Queen over the better peer", header, rows)
}

func title(l load, disk string) string { return l.Name + ", " + disk + " disk" }

func row(cells []string) string { return "| " + strings.Join(cells, " | ") + " |" }

func printTable(title string, header, rows []string) {
	if len(rows) > 0 {
		rule := slices.Repeat([]string{"---"}, len(header))
		fmt.Printf("\n### %s\n\n%s\n%s\n%s\n", title, row(header), row(rule), strings.Join(rows, "\n"))
	}
}
