outrider_layer(outrider_rollout outrider_json COLD HOT judge route_judge sample)
