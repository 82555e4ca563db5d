package replica

// Blind switches the replica's digests off if blind is true, and on otherwise. The benchmark of
// the digests' cost uses it.
func (g *Group) Blind(blind bool) {
	done := make(chan struct{})
	g.a.queue.Do(func(a *applier) { a.st.digests.Blind = blind; close(done) })
	<-done
}
