"""Writes the model that a server of batch_servers.py loads, so that no model is downloaded.

It runs in the Python that has MLflow: `python batch_models.py mlflow|embeddings`.
"""
import string
import sys

import numpy

random = numpy.random.default_rng(1)


def mlflow():
    """Fits a linear model to the sum of four inputs."""
    import mlflow.sklearn
    from sklearn.linear_model import LinearRegression

    inputs = random.normal(size=(100, 4))
    sums = inputs.sum(axis=1)
    mlflow.sklearn.save_model(LinearRegression().fit(inputs, sums), "model", pip_requirements=[],
                              signature=mlflow.models.infer_signature(inputs, sums))


def embeddings():
    """Writes a BERT of one layer with random weights, whose tokens are letters and digits."""
    import gguf

    width, context = 32, 512
    letters = string.ascii_lowercase + string.digits
    # A token that begins a word has the prefix U+2581.
    tokens = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", *letters, *("\u2581" + each for each in letters)]
    file = gguf.GGUFWriter("model.gguf", "bert")
    file.add_context_length(context)
    file.add_embedding_length(width)
    file.add_feed_forward_length(width)
    file.add_block_count(1)
    file.add_head_count(1)
    file.add_layer_norm_eps(1e-12)
    file.add_causal_attention(False)
    file.add_pooling_type(gguf.PoolingType.MEAN)
    file.add_tokenizer_model("bert")
    file.add_token_list(tokens)
    file.add_token_type_count(2)
    for number, kind in enumerate(("pad", "unk", "bos", "sep", "mask")):
        getattr(file, f"add_{kind}_token_id")(number)

    def add(name, *shape, scale=1.0):
        file.add_tensor(name, random.normal(scale=scale, size=shape).astype(numpy.float32))

    for name, rows in (("token_embd", len(tokens)), ("token_types", 2), ("position_embd", context)):
        add(f"{name}.weight", rows, width)
    for name in ("token_embd_norm", "blk.0.attn_output_norm", "blk.0.layer_output_norm"):
        add(f"{name}.weight", width)
        add(f"{name}.bias", width, scale=0.1)
    for name in ("attn_q", "attn_k", "attn_v", "attn_output", "ffn_up", "ffn_down"):
        add(f"blk.0.{name}.weight", width, width, scale=0.1)
        add(f"blk.0.{name}.bias", width, scale=0.1)
    file.write_header_to_file()
    file.write_kv_data_to_file()
    file.write_tensors_to_file()
    file.close()


{"mlflow": mlflow, "embeddings": embeddings}[sys.argv[1]]()
