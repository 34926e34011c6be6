"""The commands for Ingresses and Gateway routes: `expose --host`, `certificate`, `top` and `logs`."""
