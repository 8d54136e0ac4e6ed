// Package figures defines the points of the history's time series: their fields, how they add up over
// nodes and over time, and their encoding. Agents measure points, and managers store them.
//
// Start with Point. The package has no clock, and reads no files.
package figures

import (
	"encoding/binary"
	"math/bits"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The fields of a point. Their order is part of the stored format and of the agents' protocol.
//
// CPU, Memory, Disk, Network and the totals are sums of one mean for each minute. Processors are counted
// in thousandths, and sizes in KiB.
const (
	Reports = iota // how many reports of nodes the point contains
	Minutes        // minutes in which usage was measured
	CPU
	CPUPeak
	Memory
	MemoryPeak
	TaskMemoryPeak
	Disk // used space for a node; reads and writes per second for a service
	DiskPeak
	Network // per second
	NetworkPeak
	CPUTotal
	MemoryTotal
	DiskTotal
	WebMinutes // minutes in which a proxy counted requests
	Requests
	RequestsPeak // per minute
	Errors
	ErrorsPeak // per minute
	Wait       // the sum of all response times, in waitUnit
	WaitPeak
	histogram // the first bucket

	// The first bucket counts response times below firstBound, and each further bucket doubles the bound.
	buckets    = 15
	firstBound = 8 * time.Millisecond
	waitUnit   = 100 * time.Microsecond
)

// Point contains the figures of a service or a node for some minutes.
type Point [histogram + buckets]uint64

// Add adds a point of the same minute from another node. Peaks of different nodes may not have been
// simultaneous, so their sum is an upper bound.
func (p *Point) Add(other *Point) {
	p.combine(other, 1<<Minutes|1<<WebMinutes|1<<TaskMemoryPeak|1<<WaitPeak)
}

// Extend adds a point of another time.
func (p *Point) Extend(other *Point) {
	p.combine(other, 1<<CPUPeak|1<<MemoryPeak|1<<TaskMemoryPeak|1<<DiskPeak|1<<NetworkPeak|1<<RequestsPeak|1<<ErrorsPeak|1<<WaitPeak)
}

// combine takes the maximum of each field whose bit is set, and the sum of all other fields.
func (p *Point) combine(other *Point, maxima uint64) {
	for i, value := range other {
		if maxima&(1<<i) != 0 {
			p[i] = max(p[i], value)
		} else {
			p[i] += value
		}
	}
}

// Count adds a web request.
func (p *Point) Count(wait time.Duration, failed bool) {
	p[Requests]++
	if failed {
		p[Errors]++
	}
	units := uint64(wait.Round(waitUnit) / waitUnit)
	p[Wait] += units
	p[WaitPeak] = max(p[WaitPeak], units)
	p[histogram+min(bits.Len64(uint64(wait/firstBound)), buckets-1)]++
}

// quantile estimates the response time, in seconds, that this share of the requests has not exceeded.
func (p *Point) quantile(share float64) float64 {
	rank, peak := share*float64(p[Requests]), float64(p[WaitPeak])*waitUnit.Seconds()
	low, high := 0.0, firstBound.Seconds()
	for _, n := range p[histogram:] {
		if n > 0 && rank <= float64(n) {
			return low + (min(high, peak)-low)*rank/float64(n)
		}
		rank, low, high = rank-float64(n), high, 2*high
	}
	return peak
}

// Encode returns a bit mask of the fields that are not 0, followed by their values, all as varints.
func (p *Point) Encode() []byte {
	var mask uint64
	for i, value := range p {
		mask |= min(value, 1) << i
	}
	data := binary.AppendUvarint(make([]byte, 0, 64), mask)
	for _, value := range p {
		if value != 0 {
			data = binary.AppendUvarint(data, value)
		}
	}
	return data
}

// Decode reverses Encode. It ignores the fields of later versions, and returns an empty point for
// invalid data.
func Decode(data []byte) (p Point) {
	mask, n := binary.Uvarint(data)
	for i := 0; i < len(p) && n > 0; i++ {
		if mask&(1<<i) != 0 {
			data = data[n:]
			p[i], n = binary.Uvarint(data)
		}
	}
	if n <= 0 {
		return Point{}
	}
	return p
}

// Message returns the point in the units of the API.
func (p *Point) Message(at time.Time) *warrenv1.FigurePoint {
	figure := func(sum, peak, count int, unit float64) *warrenv1.Figure {
		if p[count] == 0 {
			return nil
		}
		return &warrenv1.Figure{Mean: float64(p[sum]) * unit / float64(p[count]), Peak: float64(p[peak]) * unit}
	}
	m := &warrenv1.FigurePoint{
		Time:               timestamppb.New(at),
		Cpus:               figure(CPU, CPUPeak, Minutes, 1e-3),
		MemoryBytes:        figure(Memory, MemoryPeak, Minutes, 1024),
		TaskMemoryBytes:    float64(p[TaskMemoryPeak]) * 1024,
		DiskBytes:          figure(Disk, DiskPeak, Minutes, 1024),
		Requests:           figure(Requests, RequestsPeak, WebMinutes, 1.0/60),
		Errors:             figure(Errors, ErrorsPeak, WebMinutes, 1.0/60),
		ResponseSeconds:    figure(Wait, WaitPeak, Requests, waitUnit.Seconds()),
		ResponseP95Seconds: p.quantile(0.95),
	}
	if minutes := float64(p[Minutes]); minutes > 0 && p[CPUTotal] > 0 { // a node
		m.NetworkBytes = figure(Network, NetworkPeak, Minutes, 1024)
		m.Cpus.Total = float64(p[CPUTotal]) / 1000 / minutes
		m.MemoryBytes.Total = float64(p[MemoryTotal]) * 1024 / minutes
		m.DiskBytes.Total = float64(p[DiskTotal]) * 1024 / minutes
	}
	return m
}
