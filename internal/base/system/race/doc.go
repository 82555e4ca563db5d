// Package race tells whether the race detector is on. With the race detector, long tests do
// less; `make test-long` runs them at full length without it. And package streamnet then uses only
// system calls that the detector knows.
package race
