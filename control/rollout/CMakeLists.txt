outrider_layer(outrider_rollout outrider_base COLD HOT judge route_judge sample)
