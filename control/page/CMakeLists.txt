outrider_layer(outrider_fleet_page outrider_page outrider_rollout COLD)
outrider_embed(outrider_fleet_page fleet_page.js outrider::page::kFleetScript)
