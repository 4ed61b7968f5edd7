package drift

import "iwx/lib/cluster"

// Handle follows an order to check the sites, which a manager of version 0.1 sends instead of calling Request.
func (w *Watcher) Handle(orders cluster.Orders) {
	if w.orderV01.Swap(orders.SiteCheck) != orders.SiteCheck {
		w.asked.Store(orders.SiteCheck)
		w.wake.Set()
	}
}
