outrider_layer(outrider_fleet_page outrider_page outrider_rollout)
outrider_embed(outrider_fleet_page fleet_page.js control/page/fleet_page.h outrider::page::kFleetScript)
