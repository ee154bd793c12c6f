"""The payment audit, with the sample services (shops) and the clients that it uses."""
