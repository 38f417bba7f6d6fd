module publish

go 1.26.0

require github.com/synadia-io/orbit.go/jetstreamext v0.4.0
